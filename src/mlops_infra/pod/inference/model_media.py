"""Decodes the pictures and sounds of a request, within limits. A small file can decode to gigabytes."""

from __future__ import annotations

import base64
import io
import shutil
import subprocess
from contextlib import suppress
from importlib.util import find_spec
from typing import Any

import numpy as np

from mlops_infra.pod.inference.model_calls import RefusedError
from mlops_infra.pod.inference.model_downloads import Downloads

MOST_PIXELS = 100_000_000
MOST_SECONDS = 1800
"""These two count for all rows of a request together."""
_PICTURE_FORMATS = ("JPEG", "PNG", "WEBP", "AVIF", "GIF", "BMP", "TIFF", "PPM", "JPEG2000")
"""Pillow would pass some others to outside programs."""
_WIDEST = 200
"""The ratio of a picture's sides. A model scales the short side up, and the long one grows with it."""
_SHORTEST_SOUND = 0.025
"""The seconds of one frame of the usual models."""
_MOST_SAMPLES = MOST_SECONDS * 48_000 * 2
"""Those of a file before it is resampled, in all its channels."""
_FFMPEG_SECONDS = 60


class MediaReader:
    """Reads the files of one request, and raises RefusedError for a wrong one.

    A `value` is a file's bytes, base64, a `data:` URL, or the URL of an allowed host. It is never taken for a path.
    `where` begins the sentence of a refusal, such as "Row 2" or "The body".
    """

    def __init__(self) -> None:
        self.pixels = 0
        self.seconds = 0.0
        self._downloads = Downloads()

    def picture(self, value: Any, where: str) -> Any:
        """Returns an upright picture of Pillow in RGB, as transformers makes it of a file."""
        from PIL import Image, ImageOps

        file = io.BytesIO(self._bytes_of(value, where))
        Image.init()
        try:
            picture = Image.open(file, formats=[name for name in _PICTURE_FORMATS if name in Image.OPEN])
            self._count_pixels(picture.width, picture.height, where)
            return ImageOps.exif_transpose(picture).convert("RGB")
        except Image.DecompressionBombError:
            raise _too_many_pixels(where) from None
        except (RefusedError, MemoryError):
            raise
        except Exception:
            raise RefusedError(400, f"{where} is damaged, or is no picture. Send a JPEG or PNG in base64.") from None

    def sound(self, value: Any, rate: int, where: str) -> Any:
        """Returns one channel of floats with `rate` samples a second."""
        content = self._bytes_of(value, where)
        # transformers uses FFmpeg, so its samples give the same answers as in Python.
        if shutil.which("ffmpeg"):
            samples = _decoded_by_ffmpeg(content, rate, MOST_SECONDS - self.seconds)
        elif find_spec("soundfile") and find_spec("soxr"):
            samples = _decoded_by_soundfile(content, rate, MOST_SECONDS - self.seconds, where)
        else:
            raise RuntimeError("nothing here decodes sounds. Serve the model with --with soundfile --with soxr.")
        if not len(samples):
            raise RefusedError(400, f"{where} is damaged, or is no sound. Send WAV, FLAC, Ogg or MP3 in base64.")
        return self.samples(samples, rate, where)

    def samples(self, values: Any, rate: int, where: str) -> Any:
        """Returns a sound that is decoded already, as an array."""
        samples = np.asarray(values, np.float32)
        self.seconds += len(samples) / rate
        if self.seconds > MOST_SECONDS:
            raise _too_many_seconds(where)
        if len(samples) < rate * _SHORTEST_SOUND:
            raise RefusedError(400, f"{where} is shorter than {_SHORTEST_SOUND} s. Send a longer sound.")
        return samples

    def _count_pixels(self, width: int, height: int, where: str) -> None:
        self.pixels += width * height
        if self.pixels > MOST_PIXELS:
            raise _too_many_pixels(where)
        if max(width, height) > _WIDEST * min(width, height):
            raise RefusedError(400, f"{where} has one side over {_WIDEST} times as long as the other. Crop it.")

    def _bytes_of(self, value: Any, where: str) -> bytes:
        if isinstance(value, bytes):
            # A column of bytes may hold base64, as for MLflow. No file of these formats is valid base64.
            with suppress(ValueError):
                return _from_base64(value.decode("ascii"))
            return value
        if not isinstance(value, str):
            raise RefusedError(400, f"{where} is not a file. Send its bytes in base64.")
        if value.startswith(("http://", "https://")):
            return self._downloads.get(value, where)
        try:
            return _from_base64(value.partition(",")[2] if value.startswith("data:") else value)
        except ValueError:
            raise RefusedError(400, f"{where} is not base64. Send a file's bytes in base64, not its path.") from None


def _from_base64(text: str) -> bytes:
    return base64.b64decode("".join(text.split()), validate=True)


def _too_many_pixels(where: str) -> RefusedError:
    limit = f"{MOST_PIXELS // 10**6} million pixels"
    return RefusedError(413, f"{where} takes the request over its limit of {limit}. Send smaller or fewer pictures.")


def _too_many_seconds(where: str) -> RefusedError:
    limit = f"{MOST_SECONDS // 60} minutes"
    return RefusedError(413, f"{where} takes the request over its limit of {limit}. Send shorter or fewer sounds.")


def _decoded_by_ffmpeg(content: bytes, rate: int, seconds: float) -> Any:
    """Returns no samples for a damaged file. It stops a second after `seconds`."""
    # Without the list of protocols, a playlist could make it open paths and URLs.
    command = ["ffmpeg", "-loglevel", "quiet", "-protocol_whitelist", "pipe", "-i", "pipe:0", "-t", str(seconds + 1)]
    command += ["-ac", "1", "-ar", str(rate), "-f", "f32le", "pipe:1"]
    output = subprocess.run(command, input=content, capture_output=True, timeout=_FFMPEG_SECONDS, check=False).stdout
    return np.frombuffer(output, np.float32).copy()


def _decoded_by_soundfile(content: bytes, rate: int, seconds: float, where: str) -> Any:
    """Returns no samples for a damaged file."""
    import soundfile
    import soxr

    try:
        with soundfile.SoundFile(io.BytesIO(content)) as file:
            most_frames = min(int(seconds * file.samplerate), _MOST_SAMPLES // file.channels)
            blocks = []
            # A header need not state the length.
            while len(block := file.read(2**14, dtype="float32", always_2d=True)):
                blocks.append(block.mean(axis=1))
                most_frames -= len(block)
                if most_frames < 0:
                    raise _too_many_seconds(where)
            if not blocks:
                return ()
            return soxr.resample(np.concatenate(blocks), file.samplerate, rate)
    except soundfile.SoundFileError:
        return ()
