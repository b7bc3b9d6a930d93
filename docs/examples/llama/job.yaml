name: llama
command: [python3, train.py]
files: [train.py]
outputs: [model]
gang: {min: 2, max: 16, elastic: true}
resources: {gpus: 1}
max_gpus: 8
processes: gpu
