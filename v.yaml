limits: null
