"""The words about a missing destination for backups. `status` looks for them, so that it names this cause once."""

__all__ = ["NO_DESTINATION", "OR_NOWHERE"]

NO_DESTINATION = "`backup.copies` has no destination"
OR_NOWHERE = "or for a trial set `backup.nowhere: true`"
