"""Sharded weights, saved with PyTorch's distributed checkpoint. It keeps one, and knows nothing of the platform."""

import hashlib
import shutil
import sys
import time
from pathlib import Path

import torch
import torch.distributed as dist
import torch.distributed.checkpoint as dcp
from torch.distributed.device_mesh import init_device_mesh
from torch.distributed.tensor import Shard, distribute_tensor

torch.set_num_threads(1)
dist.init_process_group("gloo")
mesh = init_device_mesh("cpu", (dist.get_world_size(),))
weights = torch.nn.Parameter(distribute_tensor(torch.zeros(1024, 1024), mesh, [Shard(0)]))
optimizer = torch.optim.SGD([weights], lr=0.01)
first = max((int(folder.name.removeprefix("step-")) for folder in Path("checkpoints").glob("*")), default=0)
if first:
    dcp.load({"weights": weights.data}, checkpoint_id=f"checkpoints/step-{first}")
print("from", first)
for step in range(first + 1, 121):
    torch.manual_seed(step)
    optimizer.zero_grad()
    (weights - distribute_tensor(torch.randn(1024, 1024), mesh, [Shard(0)])).square().sum().backward()
    optimizer.step()
    if step % 10 == 0:
        dcp.save({"weights": weights.data}, checkpoint_id=f"checkpoints/step-{step}")
        for folder in Path("checkpoints").iterdir():
            if folder.name != f"step-{step}":
                shutil.rmtree(folder)
    print(f"step {step} done")
    time.sleep(float(sys.argv[1]))
print("weights", hashlib.sha256(weights.full_tensor().detach().numpy().tobytes()).hexdigest())
dist.destroy_process_group()
