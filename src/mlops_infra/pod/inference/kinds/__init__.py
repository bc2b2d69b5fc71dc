"""What the model server knows about each kind of model. `detect.kind_of` chooses the kind of a loaded model."""
