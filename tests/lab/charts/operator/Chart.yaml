apiVersion: v2
name: operator
version: 1.0.0
description: Like a real operator, a definition and a webhook with a certificate that is made at each rendering.
