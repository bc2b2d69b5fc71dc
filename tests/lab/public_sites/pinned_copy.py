"""Copies of the product that have the stand-in's keys and digests in place of the pinned ones."""

import hashlib
import shutil
import zipfile
from base64 import urlsafe_b64encode
from pathlib import Path

from hatchling.builders.wheel import WheelBuilder

ROOT = Path(__file__).parents[3]


def pinned_wheel(pins, folder):
    """Builds a wheel of the checkout into the folder, with each pin replaced, and returns its path."""
    folder.mkdir(exist_ok=True)
    path = Path(next(WheelBuilder(str(ROOT)).build(directory=str(folder), versions=["standard"])))
    with zipfile.ZipFile(path) as wheel:
        entries = wheel.infolist()
        contents = {entry.filename: wheel.read(entry) for entry in entries}
    for pinned, own in pins.items():
        places = [name for name, content in contents.items() if pinned.encode() in content]
        assert places, f"the wheel does not pin {pinned}"
        for name in places:
            contents[name] = contents[name].replace(pinned.encode(), own.encode())
    record = next(name for name in contents if name.endswith(".dist-info/RECORD"))
    lines = [f"{name},sha256={_digest(content)},{len(content)}" for name, content in contents.items() if name != record]
    contents[record] = "\n".join((*lines, f"{record},,\n")).encode()
    with zipfile.ZipFile(path, "w") as wheel:
        for entry in entries:
            wheel.writestr(entry, contents[entry.filename])
    return path


def pinned_package(pins, folder):
    """Unpacks such a wheel, and returns the folder for PYTHONPATH."""
    shutil.rmtree(folder / "unpacked", ignore_errors=True)
    with zipfile.ZipFile(pinned_wheel(pins, folder)) as wheel:
        wheel.extractall(folder / "unpacked")
    return folder / "unpacked"


def _digest(content):
    return urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()
