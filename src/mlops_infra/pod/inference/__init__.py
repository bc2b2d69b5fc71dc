"""The parts of the model server: its protocols, its queue and its workers."""
