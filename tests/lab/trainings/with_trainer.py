"""Hugging Face's Trainer with its default folder, and its own way to resume. It knows nothing of the platform."""

import hashlib
import time
from pathlib import Path

import torch
from transformers import GPT2Config, GPT2LMHeadModel, Trainer, TrainerCallback, TrainingArguments, set_seed
from transformers.trainer_utils import get_last_checkpoint


class Slowly(TrainerCallback):
    def on_step_end(self, args, state, control, **_):
        print("step", state.global_step, "done")
        time.sleep(0.25)


torch.set_num_threads(1)
set_seed(1)
model = GPT2LMHeadModel(GPT2Config(vocab_size=2000, n_positions=16, n_embd=64, n_layer=1, n_head=2))
rows = [{"input_ids": row, "labels": row} for row in torch.randint(2000, (80, 16))]
arguments = TrainingArguments(max_steps=120, save_steps=10, save_total_limit=2, report_to=[], disable_tqdm=True)
last = get_last_checkpoint(arguments.output_dir) if Path(arguments.output_dir).is_dir() else None
print("from", last)
Trainer(model, arguments, train_dataset=rows, callbacks=[Slowly()]).train(resume_from_checkpoint=last)
print("weights", hashlib.sha256(b"".join(part.detach().numpy().tobytes() for part in model.parameters())).hexdigest())
