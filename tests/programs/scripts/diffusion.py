"""A diffusion model of diffusers, whose last block is trained with Accelerate."""

import sys

import nexus.torch
import torch
from accelerate import Accelerator
from diffusers import DDPMScheduler, UNet2DModel
from diffusers.optimization import get_cosine_schedule_with_warmup
from torch.utils.data import DataLoader
from torchvision import datasets, transforms

name, data, rate, epochs = sys.argv[1:]
accelerator = Accelerator(cpu=not torch.cuda.is_available())
images = datasets.ImageFolder(data, transforms.Compose([transforms.ToTensor(), transforms.Normalize([0.5], [0.5])]))
model, noise_scheduler = UNet2DModel.from_pretrained(name), DDPMScheduler(num_train_timesteps=1000)
model.requires_grad_(False)
model.up_blocks[-1].requires_grad_(True)
model.conv_out.requires_grad_(True)
optimizer = torch.optim.AdamW(model.parameters(), lr=float(rate), fused=True)
model, optimizer, loader = accelerator.prepare(model, optimizer, DataLoader(images, 8, shuffle=True))
nexus.torch.diloco(model, optimizer, loader)
steps = int(epochs) * len(loader)
scheduler = get_cosine_schedule_with_warmup(optimizer, steps // 10, steps)

for _ in range(int(epochs)):
    for clean, _ in loader:
        noise, timesteps = torch.randn_like(clean), torch.randint(1000, (len(clean),), device=clean.device)
        noisy = noise_scheduler.add_noise(clean, noise, timesteps)
        with accelerator.accumulate(model):
            accelerator.backward(torch.nn.functional.mse_loss(model(noisy, timesteps).sample, noise))
            if accelerator.sync_gradients:
                accelerator.clip_grad_norm_(model.parameters(), 1.0)
            optimizer.step()
            scheduler.step()
            optimizer.zero_grad()
    if accelerator.is_main_process:
        accelerator.unwrap_model(model).save_pretrained("out")
accelerator.end_training()
