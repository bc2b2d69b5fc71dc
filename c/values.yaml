limits: {cpu: 1}
pw: x
