"""NVIDIA's driver as packages of a host, and the holds on them."""

from __future__ import annotations

from shlex import quote

from mlops_infra.operations.driver import Driver
from mlops_infra.resources import GuardedCommand

__all__ = ["DRIVER", "HOLD", "NOTE_HOLDS", "PLUGIN_SETTINGS", "RELEASE_HOLDS", "TOOLKIT"]

TOOLKIT = "nvidia-container-toolkit-base"
"""Without libnvidia-container and its hook, whose containers lose their GPUs at each `systemctl daemon-reload`."""
PLUGIN_SETTINGS = "/etc/mlops-infra/gpu/plugin.yaml"
_PACKAGES = (
    "^((lib)?nvidia-([^c]|c[^o]|co[^n])|linux-modules-nvidia-[^.]*([0-9][.]04(-edge)?)?$|xserver-xorg-video-nvidia|"
    "firmware-nvidia|cuda-drivers|libcuda1|libnvcuvid|lib(glx|egl|gles)-nvidia)"
)
"""The packages of the driver on Debian and Ubuntu, and from NVIDIA; not `nvidia-container-…`, and not Ubuntu's
modules for one kernel, which an update of the driver removes."""
DRIVER = Driver(
    title="NVIDIA's driver",
    packages=_PACKAGES,
    module_packages="^(nvidia-.*dkms|nvidia-driver|nvidia-kernel-(source|common-)|linux-modules-nvidia-)",
    module="nvidia",
    # Debian names the module nvidia-current.
    module_file="nvidia(-current|-tesla(-[0-9]+)?)?(-open)?",
    same_version="^nvidia-fabricmanager(-[0-9]+)?(:|$)",
    family="*nvidia*:any *cuda*:any libnv*:any libxnvctrl*:any",
    list_cards="nvidia-smi --query-gpu=name,compute_cap --format=csv,noheader",
    # Kepler ends with 470. Maxwell, Pascal and Volta end with 580.
    last_branches=((5.0, 470), (7.5, 580)),
)

_EARLIER_HOLDS = "/var/lib/mlops-infra/holds-before-gpu"
# A host may have the plugin's settings without this note. Then all its holds count as ours.
_IS_SET_UP = f"[ -e {_EARLIER_HOLDS} ] || [ -e {PLUGIN_SETTINGS} ]"
_UNHELD = (
    "dpkg-query -W -f '${db:Status-Abbrev} ${binary:Package}\\n' | awk '$1 == \"ii\" { print $2 }' | "
    f"grep -E {quote(_PACKAGES)}"
)
_OUR_HOLDS = f"""\
holds=$(apt-mark showhold) || exit
earlier=$(cat {_EARLIER_HOLDS} 2>/dev/null || :)
ours=$(printf '%s\\n' "$holds" | grep -E {quote(f"{_PACKAGES}|^{TOOLKIT}$")} | grep -vxF -- "$earlier" || :)
"""

NOTE_HOLDS = GuardedCommand(
    "note-holds",
    _IS_SET_UP,
    f'holds=$(apt-mark showhold) && mkdir -p /var/lib/mlops-infra && echo "$holds" >{_EARLIER_HOLDS}',
    "list of the packages that are held already",
    "`reset` leaves their holds",
)
# An update of the libraries alone would take the GPUs from all pods until the next boot.
HOLD = GuardedCommand(
    "hold-nvidia-driver", f"! {_UNHELD}", f"{_UNHELD} | xargs -r apt-mark hold", "hold of NVIDIA's driver", "not held"
)
RELEASE_HOLDS = GuardedCommand(
    "release-nvidia-holds",
    f'{_IS_SET_UP} || exit 0\n{_OUR_HOLDS}echo "$ours"; [ -z "$ours" ]',
    f'{_IS_SET_UP} || exit 0\n{_OUR_HOLDS}echo "$ours" | xargs -r apt-mark unhold',
    "release of the holds on NVIDIA's driver and toolkit",
    "held by `up`",
)
