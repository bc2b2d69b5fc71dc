"""Fits a linear model on several workers. Each has other data, and all end with the same weights.

mlops run --nodes 2 -- torchrun train.py
"""

import socket

import torch
from torch import distributed
from torch.nn.parallel import DistributedDataParallel

device = "cuda" if torch.cuda.is_available() else "cpu"
distributed.init_process_group("nccl" if device == "cuda" else "gloo")
torch.manual_seed(distributed.get_rank())
features = torch.randn(256, 3, device=device)
targets = features @ torch.tensor([[2.0], [-1.0], [0.5]], device=device)
targets += torch.randn_like(targets) / 20

model = DistributedDataParallel(torch.nn.Linear(3, 1, bias=False).to(device))
optimizer = torch.optim.SGD(model.parameters(), lr=0.1)
for _ in range(100):
    optimizer.zero_grad()
    torch.nn.functional.mse_loss(model(features), targets).backward()
    optimizer.step()

weights = " ".join(f"{weight:.6f}" for weight in model.module.weight[0].tolist())
print(f"{socket.gethostname()} of {distributed.get_world_size()}: {weights}")
distributed.destroy_process_group()
