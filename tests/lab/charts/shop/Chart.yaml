apiVersion: v2
name: shop
version: 1.0.0
description: An application with a password, a volume and a hook.
