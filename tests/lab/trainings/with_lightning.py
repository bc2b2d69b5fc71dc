"""PyTorch Lightning with its default folder, and its own way to resume. It knows nothing of the platform."""

import hashlib
import os
import time
from pathlib import Path

import lightning
import torch


class Model(lightning.LightningModule):
    def __init__(self):
        super().__init__()
        self.layers = torch.nn.Sequential(torch.nn.Linear(32, 4096), torch.nn.ReLU(), torch.nn.Linear(4096, 1))

    def training_step(self, batch, _):
        print("step", self.global_step + 1, "done")
        time.sleep(0.25)
        return torch.nn.functional.mse_loss(self.layers(batch[0]), batch[1])

    def configure_optimizers(self):
        return torch.optim.Adam(self.parameters())


torch.set_num_threads(1)
lightning.seed_everything(1)
model, rows = Model(), torch.utils.data.TensorDataset(torch.randn(80, 32), torch.randn(80, 1))
last = max(Path().glob("lightning_logs/*/checkpoints/*.ckpt"), key=os.path.getmtime, default=None)
print("from", last)
trainer = lightning.Trainer(max_epochs=12, enable_progress_bar=False, enable_model_summary=False)
trainer.fit(model, torch.utils.data.DataLoader(rows, batch_size=8), ckpt_path=last)
print("weights", hashlib.sha256(b"".join(part.detach().numpy().tobytes() for part in model.parameters())).hexdigest())
