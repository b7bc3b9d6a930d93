"""loops.py KIND: a small training, written as people write it for a GPU."""

import math
import sys
import zlib

import nexus.torch
import torch
import torch.nn.functional as F
from torch import nn
from torch.utils.data import DataLoader, TensorDataset

kind = sys.argv[1]
device = "cuda" if torch.cuda.is_available() else "cpu"
on_gpu = device == "cuda"
EPOCHS = 4
torch.manual_seed(0)
patterns = torch.randn(10, 3, 16, 16)
labels = torch.randint(10, (2560,))
images = patterns[labels] * 0.25 + torch.randn(2560, 3, 16, 16)
data = TensorDataset(images[:2048], labels[:2048])
model = nn.Sequential(
    nn.Conv2d(3, 32, 3, padding=1),
    nn.BatchNorm2d(32),
    nn.ReLU(),
    nn.Flatten(),
    nn.Linear(8192, 256),
    nn.ReLU(),
    nn.Dropout(0.1),
    nn.Linear(256, 10),
).to(device)
make_loader = lambda **options: DataLoader(data, 32, shuffle=True, drop_last=True, pin_memory=on_gpu, **options)


def report(classes, loss, weights):
    """Prints the loss of a guess, the loss on other data than the training's, and a checksum."""
    print(f"RESULT {math.log(classes):.4f} {loss:.4f} {zlib.crc32(weights.detach().cpu().numpy().tobytes()):08x}")


def result(net):
    net.to(device).eval()
    with torch.no_grad():
        dtype = next(net.parameters()).dtype
        loss = F.cross_entropy(net(images[2048:].to(device, dtype)).float(), labels[2048:].to(device))
        weights = torch.cat(
            [(p.full_tensor() if hasattr(p, "full_tensor") else p).float().flatten().cpu() for p in net.parameters()]
        )
    report(10, loss, weights)


def plain(net, optimizer, loader, dtype=torch.float32, forward=None, end_of_step=lambda: None):
    scheduler = torch.optim.lr_scheduler.OneCycleLR(
        optimizer, 3e-4, total_steps=EPOCHS * len(loader), cycle_momentum=False
    )
    for _ in range(EPOCHS):
        for x, y in loader:
            loss = F.cross_entropy(
                (forward or net)(x.to(device, dtype, non_blocking=True)).float(), y.to(device, non_blocking=True)
            )
            loss.backward()
            nn.utils.clip_grad_norm_(net.parameters(), 1.0)
            optimizer.step()
            optimizer.zero_grad()
            scheduler.step()
            end_of_step()


def scaler():
    model.to(memory_format=torch.channels_last)
    optimizer = torch.optim.AdamW(model.parameters(), 2e-4, fused=True)
    loader = make_loader(num_workers=2, persistent_workers=True)
    nexus.torch.diloco(model, optimizer, loader)
    scaler = torch.amp.GradScaler(device, init_scale=2.0**22)  # the first steps overflow
    for _ in range(EPOCHS):
        for x, y in loader:
            with torch.autocast(device, torch.float16 if on_gpu else torch.bfloat16):
                loss = F.cross_entropy(model(x.to(device, non_blocking=True)), y.to(device, non_blocking=True))
            scaler.scale(loss).backward()
            scaler.step(optimizer)
            scaler.update()
            optimizer.zero_grad()
    result(model)


def bfloat16():
    model.bfloat16()
    optimizer, loader = torch.optim.AdamW(model.parameters(), fused=True), make_loader()
    nexus.torch.diloco(model, optimizer, loader)
    average = torch.optim.swa_utils.AveragedModel(
        model, multi_avg_fn=torch.optim.swa_utils.get_ema_multi_avg_fn(0.9), use_buffers=False
    )
    plain(model, optimizer, loader, torch.bfloat16, end_of_step=lambda: average.update_parameters(model))
    result(model)


def compiled(mode=None):
    fast = torch.compile(model, mode=mode)
    optimizer, loader = torch.optim.AdamW(fast.parameters(), fused=True), make_loader()
    nexus.torch.diloco(fast, optimizer, loader)
    plain(fast, optimizer, loader)
    result(model)


def graphs():
    compiled("reduce-overhead")


def whole_graph():
    """The whole step is one CUDA graph, as in PyTorch's manual."""
    optimizer, loader = torch.optim.AdamW(model.parameters(), 2e-4, capturable=True), make_loader()
    nexus.torch.diloco(model, optimizer, loader)
    x0, y0 = images[:32].to(device), labels[:32].to(device)
    side = torch.cuda.Stream()
    side.wait_stream(torch.cuda.current_stream())
    with torch.cuda.stream(side):
        for _ in range(3):
            optimizer.zero_grad()
            F.cross_entropy(model(x0), y0).backward()
            optimizer.step()
    torch.cuda.current_stream().wait_stream(side)
    graph = torch.cuda.CUDAGraph()
    optimizer.zero_grad()
    with torch.cuda.graph(graph):
        F.cross_entropy(model(x0), y0).backward()
        optimizer.step()
    for _ in range(EPOCHS):
        for x, y in loader:
            x0.copy_(x), y0.copy_(y)
            graph.replay()
    result(model)


def copy_on_side_stream(batch, side):
    with torch.cuda.stream(side):
        copies = [tensor.to(device, non_blocking=True) for tensor in batch]
    for tensor in copies:
        tensor.record_stream(torch.cuda.current_stream())
    return copies


def side_stream():
    """The variables of the loop hold a stream and events, which come and go."""
    optimizer, loader = torch.optim.AdamW(model.parameters(), 2e-4), make_loader()
    nexus.torch.diloco(model, optimizer, loader)
    for _ in range(EPOCHS):
        side = torch.cuda.Stream()
        for batch in loader:
            x, y = copy_on_side_stream(batch, side)
            copied = side.record_event()
            copied.wait()
            F.cross_entropy(model(x), y).backward()
            optimizer.step()
            optimizer.zero_grad()
    result(model)


class Prefetcher:
    """Takes the next batch before the loop gets the present one, as in timm and NVIDIA's examples."""

    def __init__(self, loader, has_stream):
        self.loader, self.has_stream = loader, has_stream

    def __len__(self):
        return len(self.loader)

    def __iter__(self):
        side, waiting = torch.cuda.Stream() if self.has_stream else None, None
        for batch in self.loader:
            batch = copy_on_side_stream(batch, side) if self.has_stream else batch
            if waiting is not None:
                yield waiting
            if self.has_stream:
                torch.cuda.current_stream().wait_stream(side)
            waiting = batch
        yield waiting


def look_ahead(has_stream=False):
    optimizer, loader = torch.optim.AdamW(model.parameters()), make_loader()
    nexus.torch.diloco(model, optimizer, loader)
    plain(model, optimizer, Prefetcher(loader, has_stream))
    result(model)


def prefetch():
    look_ahead(has_stream=True)


def paged():
    import bitsandbytes

    optimizer, loader = bitsandbytes.optim.PagedAdamW8bit(model.parameters()), make_loader()
    nexus.torch.diloco(model, optimizer, loader)
    plain(model, optimizer, loader)
    result(model)


def synchronous():
    optimizer, loader = torch.optim.AdamW(model.parameters(), fused=True), make_loader()
    net = model
    net = nexus.torch.DistributedDataParallel(net, optimizer, loader)
    plain(net, optimizer, loader)
    result(model)


def sharded():
    """It needs torchrun."""
    from torch.distributed.fsdp import MixedPrecisionPolicy, fully_shard

    torch.distributed.init_process_group("nccl" if on_gpu else "gloo")
    fully_shard(model[4], mp_policy=MixedPrecisionPolicy(torch.bfloat16, torch.float32, torch.float32))
    fully_shard(model)
    optimizer, loader = torch.optim.AdamW(model.parameters()), make_loader()
    nexus.torch.diloco(model, optimizer, loader)
    plain(model, optimizer, loader)
    result(model)


def lightning():
    import lightning as L

    class Module(L.LightningModule):
        def __init__(self):
            super().__init__()
            self.net = model

        def training_step(self, batch):
            return F.cross_entropy(self.net(batch[0]), batch[1])

        def configure_optimizers(self):
            return torch.optim.AdamW(self.parameters(), 2e-4)

    trainer = L.Trainer(
        max_epochs=EPOCHS, precision="16-mixed" if on_gpu else None, enable_progress_bar=False, logger=False
    )
    nexus.torch.diloco(trainer)
    trainer.fit(Module(), make_loader())
    result(model)


def trainer():
    import transformers as T

    net = T.LlamaForCausalLM(
        T.LlamaConfig(
            vocab_size=64,
            hidden_size=128,
            intermediate_size=256,
            num_hidden_layers=2,
            num_attention_heads=4,
            tie_word_embeddings=True,
        )
    )
    rows = (torch.randint(64, (2112, 1)) + torch.randint(1, 5, (2112, 1)) * torch.arange(32)) % 64
    arguments = T.TrainingArguments(
        "out",
        num_train_epochs=EPOCHS,
        per_device_train_batch_size=16,
        gradient_accumulation_steps=2,
        bf16=on_gpu,
        learning_rate=1e-3,
        gradient_checkpointing=True,
        save_strategy="no",
        disable_tqdm=True,
        report_to=[],
    )
    trainer = T.Trainer(net, arguments, train_dataset=[{"input_ids": r, "labels": r} for r in rows[:2048]])
    nexus.torch.diloco(trainer)
    trainer.train()
    test = rows[2048:].to(device)
    report(64, net(test, labels=test).loss, net.lm_head.weight)


if __name__ == "__main__":
    globals()[kind]()
