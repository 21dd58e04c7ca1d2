#!/usr/bin/env python3
"""A compute driver plugin that runs QEMU directly, without libvirt. See `roost docs plugin-protocol`.

It keeps nothing in memory, because roost may kill it at any time. Each domain is a directory:

    STATE_DIR/VM_ID-GENERATION/domain.json      what `list` reports
                               pid              locked by QEMU for as long as it runs
                               qmp serial vnc   QEMU's sockets

To stay short, it supports only BIOS guests with disks in files or on block devices, and runs QEMU without a sandbox.
"""
import fcntl
import json
import os
import shutil
import signal
import socket
import struct
import subprocess
import sys
import threading
import time
from pathlib import Path

QEMU = "qemu-system-x86_64"
HAS_KVM = os.access("/dev/kvm", os.R_OK | os.W_OK)
NIC_MODELS = {"virtio": "virtio-net-pci", "e1000": "e1000", "e1000e": "e1000e"}

state_dir = None
# QEMU's monitor serves one client at a time, so requests for the same domain take turns.
locks = {}


class Refused(Exception):
    """The request can never succeed."""


def hello(stateDir=None, **_):
    global state_dir
    state_dir = stateDir and Path(stateDir)
    version = run(QEMU, "--version").split()[3]
    actions = ["pause", "shutdown", "reboot", "reset", "stats", "console"]
    compute = {"hypervisor": f"QEMU {version}", "hardwareAccelerated": HAS_KVM, "actions": actions}
    return {"protocol": 1, "name": "qemu", "version": "1.0", "compute": compute}


def list_domains(**_):
    domains = []
    for home in state_dir.iterdir():
        with lock(home):
            if (home / "domain.json").exists():
                sockets = {"serialSocket": str(home / "serial"), "vncSocket": str(home / "vnc")}
                domains.append({**json.loads((home / "domain.json").read_text()), **sockets, **read_state(home)})
    return {"domains": domains}


def read_state(home):
    try:
        status = qmp(home, "query-status")["status"]
    except (OSError, ValueError):
        # "gone" lets roost start the VM elsewhere, so it needs proof. A QEMU that is starting or stuck is not gone.
        return {"state": "paused"} if find_pid(home) else {"state": "gone", "cause": "crashed", "detail": "QEMU exited"}
    if status != "shutdown":
        return {"state": "running" if status == "running" else "paused"}
    if not (home / "rebooting").exists():
        return {"state": "gone", "cause": "shutdown"}
    qmp(home, "system_reset")
    qmp(home, "cont")
    (home / "rebooting").unlink()
    return {"state": "running"}


def start(spec, **_):
    arguments = build_arguments(spec)
    home = find_home(**spec)
    home.mkdir(exist_ok=True)
    fields = ("vmId", "generation", "clusterId", "nodeId", "name", "cpus")
    (home / "domain.new").write_text(json.dumps({field: spec[field] for field in fields}))
    (home / "domain.new").rename(home / "domain.json")
    try:
        run(QEMU, *arguments, "-pidfile", str(home / "pid"), cwd=home)
        for index, nic in enumerate(spec["nics"]):
            if nic["bridge"] is not None:
                run("ip", "link", "set", tap_name(spec, index), "master", nic["bridge"], "mtu", str(nic.get("mtu", 1500)), "up")
    except Exception:
        destroy(**spec)
        raise


def build_arguments(spec):
    for feature in ("firmware", "tpm", "hardware"):
        if feature in spec:
            raise Refused(f"VMs with `{feature}` are not supported")
    # -daemonize leaves this process group, so the guest survives the plugin. -S starts it paused.
    arguments = ["-daemonize", "-S", "-no-shutdown", "-nodefaults", "-display", "none", "-vga", "std", "-uuid", spec["vmId"]]
    arguments += ["-accel", "kvm", "-accel", "tcg", "-cpu", "max", "-smp", str(spec["cpus"]), "-m", str(spec["memoryMib"])]
    arguments += ["-qmp", "unix:qmp,server=on,wait=off", "-vnc", "unix:vnc"]
    log = f",logappend=on,logfile={escape(spec['serialLogPath'])}" if spec["serialLogPath"] else ""
    arguments += ["-chardev", f"socket,id=serial,path=serial,server=on,wait=off{log}", "-serial", "chardev:serial"]
    if boot := spec["boot"]:
        arguments += ["-kernel", boot["kernelPath"], "-append", boot["cmdline"]]
        arguments += ["-initrd", boot["initrdPath"]] if boot["initrdPath"] else []
    for disk in spec["disks"]:
        source = disk["source"]
        if source["kind"] not in ("file", "block") or "backing" in disk:
            raise Refused(f"disk {disk['target']} is neither a file nor a block device")
        options = [f"file={escape(source['path'])}", f"format={source['format']}", f"media={disk['device']}"]
        options += ["if=virtio" if disk["bus"] == "virtio" else "if=ide"]
        options += ["readonly=on"] if disk["readonly"] else []
        options += [f"cache={disk['cache']}"] if disk["cache"] != "default" else []
        arguments += ["-drive", ",".join(options)]
    for index, nic in enumerate(spec["nics"]):
        backend = "user" if nic["bridge"] is None else f"tap,ifname={tap_name(spec, index)},script=no,downscript=no"
        mtu = f",host_mtu={nic['mtu']}" if "mtu" in nic and nic["model"] == "virtio" else ""
        arguments += ["-netdev", f"{backend},id=net{index}"]
        arguments += ["-device", f"{NIC_MODELS[nic['model']]},netdev=net{index},mac={nic['mac']}{mtu}"]
    return arguments


def destroy(**ref):
    home = find_home(**ref)
    while pid := find_pid(home):
        try:
            os.kill(pid, signal.SIGKILL)
        except ProcessLookupError:
            pass
        time.sleep(0.01)
    with lock(home):
        shutil.rmtree(home, ignore_errors=True)


def reboot(**ref):
    # `read_state` starts the guest again once it has powered off.
    (find_home(**ref) / "rebooting").touch()
    monitor("system_powerdown")(**ref)


def shutdown(**ref):
    (find_home(**ref) / "rebooting").unlink(missing_ok=True)
    monitor("system_powerdown")(**ref)


def stats(**_):
    domains = []
    for home in state_dir.iterdir():
        try:
            fields = Path(f"/proc/{find_pid(home)}/stat").read_text().rpartition(")")[2].split()
            domain = json.loads((home / "domain.json").read_text())
        except OSError:
            continue
        seconds = (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
        domains.append({**domain, "cpuTimeNs": seconds * 1e9, "memoryBytes": int(fields[21]) * os.sysconf("SC_PAGE_SIZE")})
    return {"domains": domains}


def monitor(command):
    def method(**ref):
        home = find_home(**ref)
        with lock(home):
            qmp(home, command)

    return method


def qmp(home, command):
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(2)
        connection.connect(str(home / "qmp"))
        lines = connection.makefile()
        for execute in ("qmp_capabilities", command):
            connection.sendall(json.dumps({"execute": execute}).encode())
            reply = {}
            while "return" not in reply:
                reply = json.loads(lines.readline())
                if "error" in reply:
                    raise Refused(reply["error"]["desc"])
        return reply["return"]


def find_pid(home):
    """Asks the kernel who holds the lock on the PID file, because the number in it may have been reused."""
    try:
        with open(home / "pid") as file:
            answer = fcntl.fcntl(file, fcntl.F_GETLK, struct.pack("hhqqi", fcntl.F_WRLCK, 0, 0, 0, 0))
    except FileNotFoundError:
        return None
    kind, *_, pid = struct.unpack("hhqqi", answer)
    return None if kind == fcntl.F_UNLCK else pid


def find_home(vmId, generation, **_):
    # Keep it short: the path of a socket may have only 107 bytes.
    return state_dir / f"{vmId[-12:]}-{generation}"


def lock(home):
    return locks.setdefault(home, threading.Lock())


def tap_name(spec, index):
    """roost's firewalls find a NIC by the name in `port`."""
    return spec["nics"][index].get("port", f"tap{spec['vmId'][-8:]}-{index}")


def escape(path):
    return path.replace(",", ",,")


def run(*command, cwd="/"):
    done = subprocess.run(command, cwd=cwd, stdin=subprocess.DEVNULL, capture_output=True, text=True)
    if done.returncode != 0:
        raise Refused(done.stderr.strip().splitlines()[-1])
    return done.stdout


METHODS = {
    "hello": hello,
    "list": list_domains,
    "start": start,
    "destroy": destroy,
    "resume": monitor("cont"),
    "pause": monitor("stop"),
    "reset": monitor("system_reset"),
    "shutdown": shutdown,
    "reboot": reboot,
    "stats": stats,
}
output_lock = threading.Lock()


def serve(request):
    try:
        response = {"result": METHODS[request["method"]](**request["params"]) or {}}
    except Exception as error:
        code = "failed" if isinstance(error, Refused) else "unavailable"
        response = {"error": {"code": code, "message": str(error)}}
    with output_lock:
        print(json.dumps({"id": request["id"], **response}), flush=True)


# Each request gets a thread, so that a slow `start` does not delay `list`. The plugin exits when its input closes.
for line in sys.stdin:
    threading.Thread(target=serve, args=(json.loads(line),), daemon=True).start()
