"""These capabilities of add-ons name types of `app`; the others are in `phases.addon.capabilities`.

Every command loads them with the declarations of the add-ons, so they import those types only for annotations. They
take a `Platform`. The one that `Platform` itself asks for is therefore lower, in `app.guards.capability`.
"""
