image: busybox:1.36.1
greeting: hello
volume: false
auth: {password: none}
