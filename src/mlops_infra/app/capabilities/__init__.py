"""These capabilities of add-ons name types of `app`; the others are in `phases.addon.capabilities`.

Every command loads them with the declarations of the add-ons, so they import those types only for annotations. Each has
a module of its own, because `Platform` asks for one of them and the others take a `Platform`.
"""
