#!/usr/bin/python3
"""The Xen compute driver, and the example for plugin authors. See `roost docs xen` and `roost docs plugin-protocol`.

It drives Xen with `xl`. Guests are PVH, or PV on a host without hardware virtualization. roost may kill a plugin at any
time, so all that matters is stored in Xen, and in one directory for each domain:

    STATE_DIR/UUID/spec.json    what roost has asked for
                   xl.cfg       the same for `xl create`
                   ended.json   why the domain has ended, if that is known
                   serial       the socket of its console
"""
import json
import os
import re
import select
import shutil
import socket
import subprocess
import sys
import termios
import threading
import time
import tty
import uuid
from collections import namedtuple
from pathlib import Path

# Debian's package grub-xen-host. GRUB runs inside the guest, so the host never parses a guest's file system.
GRUB = {"pvh": "/usr/lib/grub-xen/grub-i386-xen_pvh.bin", "pv": "/usr/lib/grub-xen/grub-x86_64-xen.bin"}
# What Xen allocates for itself, and for each domain's page tables and grants.
RESERVE_MIB, RESERVE_SHARE = 128, 0.02
TIMEOUT_SECONDS = 20
# By Xen's shutdown code. Any other code is a crash.
POWER_OFF, REBOOT = "0", "1"

Domain = namedtuple("Domain", "name id memory_mib cpus flags seconds uuid shutdown_code")
# A name may contain spaces.
DOMAIN_LINE = re.compile(r"(.+?) +(\d+) +(\d+) +(\d+) +(\S+) +([\d.]+) +([\da-f-]{36}) +(\S+)")

state_dir = guest_type = None
# Whoever changes a domain holds its lock. `list` never waits for one, and repeats the domain's last state instead.
locks, states = {}, {}


def hello(stateDir=None, **_):
    global state_dir, guest_type
    state_dir = stateDir and Path(stateDir)
    info = {key.strip(): value.strip() for key, _, value in (line.partition(":") for line in xl("info").splitlines())}
    if "dom0_mem=" not in info["xen_commandline"]:
        raise RuntimeError("dom0 has all of the memory; boot Xen with `dom0_mem=4G,max:4G` (see `roost docs xen`)")
    # It would save guests at shutdown, and resume them at boot although they run elsewhere by then.
    if subprocess.run("systemctl is-enabled xendomains", shell=True, capture_output=True).returncode == 0:
        raise RuntimeError("xendomains would start guests without roost; run `systemctl mask xendomains`")
    guest_type = "pvh" if "hap" in info["virt_caps"].split() else "pv"
    others_mib = sum(domain.memory_mib for domain in read_domains().values() if not domain.name.startswith("roost-"))
    compute = {
        "hypervisor": f"Xen {info['xen_version']}",
        "family": "xen",
        "hardwareAccelerated": True,
        "cpus": int(info["nr_cpus"]),
        "memoryMib": max(0, int(int(info["total_memory"]) * (1 - RESERVE_SHARE)) - RESERVE_MIB - others_mib),
        "actions": ["pause", "shutdown", "reboot", "reset", "stats", "console"],
        # roost keeps away every VM that needs anything else, such as UEFI or a disk in Ceph.
        "features": [],
    }
    return {"protocol": 1, "name": "xen", "version": "1.0", "compute": compute}


def list_domains(**_):
    # A domain that is replaced while `xl list` runs may be missing from it. So take the locks first.
    homes = sorted(state_dir.iterdir())
    idle = {home for home in homes if lock(home).acquire(blocking=False)}
    try:
        domains = read_domains()
        specs = [(home, read_json(home / "spec.json")) for home in homes]
        return {"domains": [describe(home, spec, domains.get(home.name), home in idle) for home, spec in specs if spec]}
    finally:
        for home in idle:
            lock(home).release()


def describe(home, spec, domain, is_idle):
    fields = {field: spec[field] for field in ("vmId", "generation", "clusterId", "nodeId", "name")}
    ended = read_json(home / "ended.json")
    # "gone" lets roost start the VM elsewhere, so it needs proof: Xen no longer has the domain, and nothing is creating it.
    if domain is None and is_idle:
        return {**fields, "state": "gone", **(ended or {"detail": "Xen no longer has the domain"})}
    if is_idle and not ended and has_lost_backend(home, domain):
        ended = {"cause": "crashed", "detail": "the QEMU process that served its disks has exited"}
        write_json(home / "ended.json", ended)
    if is_idle and (ended or "s" in domain.flags or "c" in domain.flags):
        threading.Thread(target=reap, args=(home,), daemon=True).start()
    elif is_idle:
        states[home] = "paused" if "p" in domain.flags else "running"
    return {**fields, "state": states.get(home, "paused"), "serialSocket": str(home / "serial")}


def has_lost_backend(home, domain):
    """Without its backend, a guest keeps running, but its disks never respond again."""
    backend = read_json(home / "backend.json")
    is_current = backend is not None and backend["domain"] == domain.id and domain.shutdown_code == "-"
    return is_current and not os.path.exists(f"/proc/{backend['pid']}")


def reap(home):
    """Xen keeps a domain that has stopped, with its disks open, until somebody destroys it."""
    with lock(home):
        domain = read_domains().get(home.name)
        if domain is None:
            return
        if (home / "ended.json").exists():
            kill(home)
        elif domain.shutdown_code == REBOOT:
            restart(home)
        elif domain.shutdown_code != "-":
            crash = {"cause": "crashed", "detail": "the guest has crashed"}
            kill(home, {"cause": "shutdown"} if domain.shutdown_code == POWER_OFF else crash)


def start(spec, **_):
    home = find_home(**spec)
    config = build_config(spec, home)
    with lock(home):
        home.mkdir(exist_ok=True)
        try:
            (home / "xl.cfg").write_text(config, encoding="utf-8")
            write_json(home / "spec.json", spec)
            create(home)
        except Exception:
            destroy(home)
            raise


def build_config(spec, home):
    boot = spec["boot"] or {"kernelPath": GRUB[guest_type]}
    if "ignitionPath" in spec:
        raise RuntimeError("an Ignition config cannot be passed to a Xen guest")
    if not spec["boot"] and not os.path.exists(boot["kernelPath"]):
        raise RuntimeError("a guest that boots from its disk needs GRUB; run `apt install grub-xen-host`")
    config = {
        "name": f"roost-{spec['vmId']}-{spec['generation']}",
        "uuid": home.name,
        "type": guest_type,
        "vcpus": spec["cpus"],
        "memory": spec["memoryMib"],
        "kernel": boot["kernelPath"],
        "ramdisk": boot.get("initrdPath"),
        "cmdline": boot.get("cmdline"),
        "disk": [format_disk(disk, name) for disk, name in zip(spec["disks"], name_disks(spec["disks"]))],
        "vif": [format_nic(nic) for nic in spec["nics"]],
    }
    return "".join(f"{key} = {format_value(value)}\n" for key, value in config.items() if value)


def name_disks(disks):
    """vdb is xvdb in the guest. The others, such as a CD, get the letters that are left."""
    targets = [disk["target"] for disk in disks]
    free = (f"xvd{letter}" for letter in "abcdefghijklmnopqrstuvwxyz" if f"vd{letter}" not in targets)
    return [f"x{target}" if target.startswith("vd") else next(free) for target in targets]


def format_disk(disk, name):
    source = disk["source"]
    if source["kind"] not in ("file", "block") or "backing" in disk:
        raise RuntimeError(f"disk {disk['target']} is neither a file nor a block device")
    # The kernel serves raw devices, and QEMU the rest. `target` comes last, because a path may contain commas.
    # `direct-io-safe` would bypass dom0's cache, but Debian's QEMU for Xen then fails to open the disk.
    backend = "phy" if (source["kind"], source["format"]) == ("block", "raw") else "qdisk"
    access = "ro" if disk["readonly"] or disk["device"] == "cdrom" else "rw"
    return f"vdev={name},format={source['format']},access={access},backendtype={backend},target={source['path']}"


def format_nic(nic):
    if nic["bridge"] is None:
        raise RuntimeError("Xen has no user-mode networking")
    # roost's firewalls find a NIC by the name in `port`.
    options = {"mac": nic["mac"], "bridge": nic["bridge"], "vifname": nic.get("port"), "mtu": nic.get("mtu")}
    return ",".join(f"{key}={value}" for key, value in options.items() if value)


def format_value(value):
    """A tenant writes the kernel command line, so no text may break out of its quotes."""
    if isinstance(value, list):
        return f"[{', '.join(map(format_value, value))}]"
    if isinstance(value, str) and not value.isprintable():
        raise RuntimeError(f"{value!r} contains a control character")
    return json.dumps(value, ensure_ascii=False)


def create(home):
    # -p: paused. -e: no process of xl stays behind, which would restart the guest without roost.
    xl("create", "-q", "-p", "-e", str(home / "xl.cfg"))
    wait_for_disks(home)
    terminal = run("xenstore-read", f"/local/domain/{find_id(home)}/console/tty").strip()
    (home / "serial").unlink(missing_ok=True)
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(str(home / "serial"))
        server.listen()
        # The relay gets a session of its own, so that it survives the plugin.
        command = [sys.executable, __file__, terminal, read_json(home / "spec.json")["serialLogPath"] or os.devnull]
        subprocess.Popen(command, stdin=server, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, start_new_session=True)


def wait_for_disks(home):
    """`xl create` succeeds even if QEMU cannot open a disk. That disk's backend stays in state 1."""
    if "backendtype=qdisk" not in (home / "xl.cfg").read_text(encoding="utf-8"):
        return
    domain = read_domains()[home.name]
    problem = f"QEMU has not opened a disk; see /var/log/xen/qemu-dm-{domain.name}.log"
    wait_while(lambda: '/state = "1"' in run("xenstore-ls", "-f", f"/local/domain/0/backend/qdisk/{domain.id}"), problem)
    if pid := re.search(r'/device-model-pid = "(\d+)"', run("xenstore-ls", "-f", f"/local/domain/{domain.id}")):
        write_json(home / "backend.json", {"domain": domain.id, "pid": pid[1]})


def wait_while(condition, problem):
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while condition():
        if time.monotonic() > deadline:
            raise RuntimeError(problem)
        time.sleep(0.2)


def restart(home):
    """Xen reboots a guest by replacing its domain. If that is cut short, only roost may start the VM again."""
    kill(home, {"cause": "crashed", "detail": "the guest could not be rebooted"})
    create(home)
    xl("unpause", find_id(home))
    (home / "ended.json").unlink()


def kill(home, ended=None):
    if ended:
        write_json(home / "ended.json", ended)
    if domain := read_domains().get(home.name):
        xl("destroy", domain.id)
        wait_while(lambda: home.name in read_domains(), f"Xen has not released domain {domain.id} yet")


def destroy(home):
    kill(home)
    shutil.rmtree(home, ignore_errors=True)
    states.pop(home, None)


def stats(**_):
    found = [(read_json(state_dir / name / "spec.json"), domain) for name, domain in read_domains().items()]
    return {"domains": [count_usage(spec, domain) for spec, domain in found if spec]}


def count_usage(spec, domain):
    usage = {"cpus": spec["cpus"], "cpuTimeNs": domain.seconds * 1e9, "memoryBytes": domain.memory_mib * 2**20}
    return {"vmId": spec["vmId"], "generation": spec["generation"], **usage}


def relay_console(terminal_path, log_path):
    """Connects the guest's console to its log and to the socket on standard input, until the domain ends."""
    server, clients = socket.socket(fileno=0), []
    terminal = os.open(terminal_path, os.O_RDWR | os.O_NOCTTY | os.O_NONBLOCK)
    log = os.open(log_path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
    tty.setraw(terminal, termios.TCSANOW)
    while True:
        for ready in select.select([terminal, server, *clients], [], [])[0]:
            if ready is server:
                clients.append(server.accept()[0])
            elif ready is terminal:
                output = os.read(terminal, 65536) or sys.exit()
                attempt(os.write, log, output)
                for client in clients:
                    attempt(client.send, output, socket.MSG_DONTWAIT)
            elif typed := attempt(ready.recv, 4096):
                attempt(os.write, terminal, typed)
            else:
                clients.remove(ready)


def attempt(call, *arguments):
    """A side of the console that is slow or gone loses data, and never blocks the others."""
    try:
        return call(*arguments)
    except OSError:
        return None


def read_domains():
    """All of Xen's domains by UUID. A line that cannot be parsed fails the call, because a partial list would be a lie."""
    rows = [DOMAIN_LINE.match(line).groups() for line in xl("list", "-v").splitlines()[1:]]
    return {row[6]: Domain(row[0], row[1], int(row[2]), int(row[3]), row[4], float(row[5]), *row[6:]) for row in rows}


def find_home(vmId, generation, **_):
    return state_dir / str(uuid.uuid5(uuid.UUID(vmId), str(generation)))


def find_id(home):
    return read_domains()[home.name].id


def lock(home):
    return locks.setdefault(home, threading.Lock())


def read_json(path):
    try:
        return json.loads(path.read_text())
    except FileNotFoundError:
        return None


def write_json(path, value):
    with open(path.with_suffix(".new"), "w") as file:
        json.dump(value, file)
        file.flush()
        os.fsync(file.fileno())
    path.with_suffix(".new").rename(path)


def xl(*arguments):
    return run("xl", *arguments)


def run(*command):
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True)
    if done.returncode != 0:
        # xl names the cause first, and then what it has undone.
        raise RuntimeError(f"`{' '.join(command[:2])}` failed: {done.stderr.strip().partition(chr(10))[0]}")
    return done.stdout


def shutdown(home):
    """roost repeats the request, which the guest may have obeyed just now."""
    domain = read_domains().get(home.name)
    if domain and domain.shutdown_code == "-":
        xl("shutdown", domain.id)


def with_lock(action):
    def method(**ref):
        with lock(find_home(**ref)):
            action(find_home(**ref))

    return method


def with_xl(command):
    return with_lock(lambda home: xl(command, find_id(home)))


METHODS = {
    "hello": hello,
    "list": list_domains,
    "start": start,
    "resume": with_xl("unpause"),
    "destroy": with_lock(destroy),
    "pause": with_xl("pause"),
    "shutdown": with_lock(shutdown),
    "reboot": with_xl("reboot"),
    "reset": with_lock(restart),
    "stats": stats,
}
output_lock = threading.Lock()


def serve(request):
    try:
        response = {"result": METHODS[request["method"]](**request["params"]) or {}}
    except Exception as error:
        # Any other request may have raced with the guest, so roost should look again.
        response = {"error": {"code": "failed" if request["method"] == "start" else "unavailable", "message": str(error)}}
    with output_lock:
        print(json.dumps({"id": request["id"], **response}), flush=True)


if len(sys.argv) > 1:
    relay_console(*sys.argv[1:])
# Each request gets a thread, so that a slow `start` does not delay `list`. The plugin exits when its input closes.
for line in sys.stdin:
    threading.Thread(target=serve, args=(json.loads(line),), daemon=True).start()
