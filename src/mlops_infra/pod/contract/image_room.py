"""The room that a node has for further images, and what the engines of language models take of it."""

IMAGE_ROOM = "mlops-infra/image-room"
"""The node keeper's label with the whole GiB that images can take before the kubelet may evict pods."""
VLLM_SIZE = 30 * 2**30
LLAMA_CPP_CUDA_SIZE = 7 * 2**30
"""Estimates from public figures. containerd keeps each layer both packed and unpacked."""
