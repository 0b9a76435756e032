"""With this folder on PYTHONPATH, Python calls itself macOS, and lacks /proc, /sys and Linux's own names.

The kernel still behaves as Linux does, so this finds missing names and files, and no other differences.
"""

import errno
import os
import re
import select
import socket
import sys
import sysconfig
from importlib import import_module
from types import ModuleType

HIDDEN = {
    "os": r"waitid|fdatasync|posix_fa.*|sched_[gs]et[asp].*|pidfd_open|pipe2|eventfd.*|memfd_create|splice"
    r"|copy_file_range|getrandom|[gs]etres[ug]id|O_(DIRECT|PATH|NOATIME)",
    "signal": r"sigwaitinfo|sigtimedwait|pidfd_send_signal|SIG(RTMIN|RTMAX|PWR|POLL|CLD|STKFLT)",
    "socket": r"TCP_(KEEPIDLE|USER_TIMEOUT|INFO|CORK|QUICKACK)|SOCK_(NONBLOCK|CLOEXEC)|SO_PEERCRED",
    "select": r"epoll|EPOLL.*|POLLRDHUP",
    "resource": r"prlimit|RUSAGE_THREAD",
    "time": r"CLOCK_BOOTTIME|pthread_getcpuclockid",
}


def refuse_linux_files(path):
    if isinstance(path, (str, os.PathLike)) and re.match(r"/(proc|sys|dev/shm)(/|$)", str(path)):
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)


def audit(event, arguments):
    if event in ("open", "os.listdir", "os.scandir"):
        refuse_linux_files(arguments[0])


def refusing(function):
    def call(path, **options):
        refuse_linux_files(path)
        return function(path, **options)

    return call


# These support macOS by themselves, and must go on using what this kernel has.
for library in ("trio", "psutil", "ctypes.util", "shutil", "urllib.request"):
    import_module(library)
sysconfig.get_config_vars()
sys.modules["select"] = ModuleType("select")
vars(sys.modules["select"]).update(vars(select))

sys.platform = "darwin"
socket.TCP_KEEPALIVE = socket.TCP_KEEPIDLE
for module, pattern in HIDDEN.items():
    for name in filter(re.compile(pattern).fullmatch, dir(import_module(module))):
        delattr(sys.modules[module], name)
sys.addaudithook(audit)
os.stat, os.readlink = refusing(os.stat), refusing(os.readlink)
