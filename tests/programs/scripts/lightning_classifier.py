"""Lightning's Trainer, with a scheduler that steps after each batch."""

import os
import sys

import lightning
import nexus.torch
import timm
import torch
from torch.utils.data import DataLoader
from torchvision import datasets, transforms

name, data, rate, epochs = sys.argv[1:]


class Classifier(lightning.LightningModule):
    def __init__(self, classes):
        super().__init__()
        self.net = timm.create_model(f"local-dir:{name}", pretrained=True, num_classes=classes)

    def training_step(self, batch, _):
        loss = torch.nn.functional.cross_entropy(self.net(batch[0]), batch[1])
        self.log("train_loss", loss)
        return loss

    def configure_optimizers(self):
        optimizer = torch.optim.AdamW(self.parameters(), fused=True)
        scheduler = torch.optim.lr_scheduler.OneCycleLR(optimizer, float(rate), self.trainer.estimated_stepping_batches)
        return {"optimizer": optimizer, "lr_scheduler": {"scheduler": scheduler, "interval": "step"}}


lightning.seed_everything(0)
images = datasets.ImageFolder(data, transforms.ToTensor())
trainer = lightning.Trainer(
    max_epochs=int(epochs), devices=int(os.environ.get("WORLD_SIZE", "1")), default_root_dir="out"
)
nexus.torch.diloco(trainer)
trainer.fit(Classifier(len(images.classes)), DataLoader(images, 8, shuffle=True))
trainer.save_checkpoint("out/model.ckpt")
