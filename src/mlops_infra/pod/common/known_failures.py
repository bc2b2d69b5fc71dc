"""The failures that a text gives away, each with its cause and with what helps. A new one is a new row."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import NamedTuple

from mlops_infra.pod.common.run_error import DISK_REMEDY


class Failure(NamedTuple):
    """`pattern` is searched in the text."""

    pattern: str
    problem: str
    remedy: str


def _login(pattern: str, service: str, *variables: str, otherwise: str = "") -> Failure:
    options = " ".join(f"--secret {name}" for name in variables)
    return Failure(
        pattern,
        f"It has no login for {service}: the one on your machine is not sent.",
        f"Export {' and '.join(variables)}, or use `mlops secret set`, and add {options}. {otherwise}".strip(),
    )


BY_HTTPS = (
    "Write its address as git+https://oauth2:${GIT_TOKEN}@HOST/PATH with a token that may read it, "
    "and add --secret GIT_TOKEN."
)
_PRIVATE_GIT = Failure(
    r"Host key verification failed|Permission denied \(publickey|could not read (Username|Password) for|"
    r"Authentication failed for '|cannot run ssh: |ssh: Could not resolve hostname",
    "A git repository needs a login, and a run has neither your SSH keys nor your git credentials.",
    BY_HTTPS,
)
_FULL_DISK = Failure("No space left on device", "The disk, or /dev/shm, is full.", DISK_REMEDY)

_FULL_GPU = Failure("CUDA out of memory", "The GPU ran out of memory.", "Use smaller batches, or a smaller model.")
_FULL_SHARED_MEMORY = Failure(
    # PostgreSQL says "out of shared memory" too, about its locks.
    r"unable to allocate shared memory\(shm\)|workers are out of shared memory|insufficient shared memory \(shm\)",
    "Its shared memory, /dev/shm, is full.",
    "Use fewer DataLoader workers, a smaller prefetch_factor or smaller batches, or raise --memory.",
)

NO_INPUT = Failure(
    r"EOFError: EOF when reading a line|\bBdbQuit\b|in _raw_input\n(.*\n){1,3}EOFError|click\.exceptions\.Abort",
    "It has asked for input, and a run has no standard input.",
    "Add -i, which passes your terminal or your input. For a run that nobody watches, remove the question.",
)

NEWER_LIBCUDA = Failure(
    r"forward compatibility was attempted on non supported HW|COMPAT_NOT_SUPPORTED_ON_DEVICE",
    "CUDA has failed with error 804: the image's libcuda is newer than the node's driver, and this GPU cannot use it.",
    "Use an image for an older CUDA, or ask the administrator to run `mlops-infra up` and `mlops-infra hosts patch`.",
)

NO_RESUMING_NEEDED = re.compile(r"""resume_from_checkpoint|get_last_checkpoint|save_strategy *= *["']no["']""")
"""Code whose Trainer resumes already, or writes no checkpoints."""
RESUMING_TRAINER = (
    "Call `trainer.train(resume_from_checkpoint=get_last_checkpoint(trainer.args.output_dir))`, which also works on "
    "the first start. That function is in `transformers.trainer_utils`."
)

NO_GPU = Failure(
    r"No CUDA GPUs are available|Found no NVIDIA driver|Torch not compiled with CUDA enabled|cudaErrorNoDevice"
    r"|CUDA driver version is insufficient|no CUDA-capable device is detected|No supported gpu backend found"
    r"|Unknown backend:? '?(gpu|cuda)|Unable to initialize backend 'cuda'|Backend 'cuda' failed to initialize"
    r"|ProcessGroupNCCL is only supported with GPUs"
    r"|CUDAAccelerator.? can not run on your system|Attempting to deserialize object on a CUDA device but",
    "It needs a GPU, and this run has none.",
    "Add --gpus 1, or let the program use the CPU. `torch.load` then needs map_location='cpu'.",
)
"""This counts only without --gpus."""
TOO_FEW_GPUS = Failure(
    r"invalid device ordinal|cudaErrorInvalidDevice\b|You requested gpu: .*\n.*But your machine only has"
    r"|Attempting to deserialize object on CUDA device \d+ but|Duplicate GPU detected",
    "It has used more GPUs than this run has.",
    "A run sees only its own GPUs, and counts them from 0. Use cuda:0 and one process for each GPU, or raise --gpus.",
)

ANYWHERE = (
    _FULL_SHARED_MEMORY._replace(pattern=r"file </torch_\w+>: No space left on device"),
    _FULL_DISK,
    NEWER_LIBCUDA,
    _FULL_GPU,
    Failure(
        r"device-side assert triggered|cudaErrorAssert|\.cuh?:\d+: .*block: \[.*Assertion .* failed",
        "A check in a GPU kernel has failed. Usually a label or a token id is outside its layer's range.",
        "For the line at fault, repeat the command with --env CUDA_LAUNCH_BLOCKING=1, or on the CPU.",
    ),
)
"""These count anywhere in the end of a program's output."""

IN_THE_LAST_ERROR = (
    NO_INPUT,
    NO_GPU,
    TOO_FEW_GPUS,
    Failure(
        # XLA and TensorFlow have nearly the same words for a GPU, so this row comes first.
        r"RESOURCE_EXHAUSTED: Out of memory allocating|device:CPU:\d+ by allocator",
        "It has asked for more main memory than there is.",
        "Use smaller batches or a smaller model, or raise --memory.",
    ),
    _FULL_GPU._replace(
        pattern=r"RESOURCE_EXHAUSTED: .*(Out of memory|OOM|Failed to allocate request for)|OOM when allocating tensor"
        r"|device:GPU:\d+\}\} failed to allocate memory|cupy\S*OutOfMemoryError|OutOfMemoryError: Allocation on device"
        r"|CUDA error: out of memory|CUBLAS_STATUS_ALLOC_FAILED|cudaErrorMemoryAllocation"
    ),
    _FULL_SHARED_MEMORY,
    Failure(
        # With the same words torch only warns, if the program then uses the CPU.
        "RuntimeError: The NVIDIA driver on your system is too old",
        "Its torch was built for a newer CUDA than the node's driver supports.",
        "Use an image or a torch for an older CUDA, or ask the administrator for a newer driver.",
    ),
    Failure(
        r"Expected all tensors to be on the same device"
        r"|Input type \(torch\.(\w+\) and weight type \(torch\.cuda\.\w+|cuda\.\w+\) and weight type \(torch\.\w+)\)",
        "It has computed with tensors on different devices.",
        "Move the model and each batch to the same one with `.to(device)`.",
    ),
    Failure(
        "No valid checkpoint found in output directory",
        "The Trainer was told to resume, but on a first start there is no checkpoint.",
        RESUMING_TRAINER,
    ),
    Failure(
        r"ERROR: .*(is not a git repository|supported for Git repos|core\.no_scm)",
        "DVC has asked git about the project, and a run has no repository.",
        "Use `dvc repro` instead of `dvc exp`, from the folder with .dvc. Elsewhere: dvc config core.no_scm true",
    ),
    _login(
        r"No API key configured\. Use .?wandb login|api_key not configured \(no-tty\)",
        "Weights & Biases",
        "WANDB_API_KEY",
        otherwise="To do without, add --env WANDB_MODE=offline.",
    ),
    _login(
        r"GatedRepoError|You are trying to access a gated repo|LocalTokenNotFoundError|is a gated dataset"
        r"|401 Client Error.*\n(.*\n){0,3}.*Repository Not Found|If this is a private repository, make sure to pass a",
        "Hugging Face",
        "HF_TOKEN",
        otherwise="Its owner also needs access to that repository.",
    ),
    _login(r"Could not find kaggle\.json", "Kaggle", "KAGGLE_USERNAME", "KAGGLE_KEY"),
    _login(r"Comet\.ml requires an API key", "Comet", "COMET_API_KEY"),
    _login(r"NeptuneMissingApiToken|NeptuneApiTokenNotProvided", "Neptune", "NEPTUNE_API_TOKEN"),
    _login(r"ClearML is not configured on this machine", "ClearML", "CLEARML_API_ACCESS_KEY", "CLEARML_API_SECRET_KEY"),
    _login(r"OpenAIError: .*OPENAI_API_KEY", "OpenAI", "OPENAI_API_KEY"),
    _login(r"Could not resolve authentication method\. Expected .*api_key", "Anthropic", "ANTHROPIC_API_KEY"),
    _login(
        r"NoCredentialsError|ProfileNotFound|InvalidAccessKeyId",
        "AWS",
        "AWS_ACCESS_KEY_ID",
        "AWS_SECRET_ACCESS_KEY",
        otherwise="For another S3 than the platform's, also add --env AWS_ENDPOINT_URL=URL.",
    ),
    _login(
        r"DefaultAzureCredential failed to retrieve",
        "Azure",
        "AZURE_TENANT_ID",
        "AZURE_CLIENT_ID",
        "AZURE_CLIENT_SECRET",
    ),
    Failure(
        r"DefaultCredentialsError",
        "It has no login for Google Cloud: the one on your machine is not sent.",
        "Store a service account's key with `mlops secret set GCP_KEY <key.json`, add --secret GCP_KEY, "
        "and read it with `from_service_account_info`.",
    ),
    Failure(
        r"(?i)InvalidGitRepositoryError|CalledProcessError: Command .*\bgit\b(?!.*\b(clone|fetch|pull)\b).* 12[89]\b"
        r"|not a git repository.*\s*\Z",
        "It has asked git about the project, and a run has no repository.",
        "`git rev-parse HEAD` works there, and MLflow has the commit. Leave other questions to git out.",
    ),
    _PRIVATE_GIT,
    Failure(
        "The saved sklearn model references untrusted types",
        "MLflow does not save this kind of model unless its types are declared as trusted.",
        "Give `log_model` the types that the log names, as in skops_trusted_types=['sklearn.tree._tree.Tree'].",
    ),
    Failure(
        "cannot enable executable stack",
        "An old package needs an executable stack, which the image's glibc gives only on request.",
        "Add --env GLIBC_TUNABLES=glibc.rtld.execstack=2 to allow it.",
    ),
)
"""These count only in the last exception with its causes, because libraries also print those that they have handled."""

OF_AN_INSTALLATION = (
    _FULL_DISK._replace(pattern="No space left"),
    _PRIVATE_GIT,
    Failure(
        r"401 Unauthorized|lack of valid authentication credentials",
        "A package index needs a login, and a run has neither your .netrc nor your keyring.",
        "Write its address as https://USER:${INDEX_TOKEN}@HOST/PATH, and add --secret INDEX_TOKEN.",
    ),
)
"""These are in what uv says."""


def known_failure(text: str, failures: Iterable[Failure]) -> Failure | None:
    return next((failure for failure in failures if re.search(failure.pattern, text)), None)
