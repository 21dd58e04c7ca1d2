"""Calls every XML-RPC method with Python's own client. Arguments: URL, CA certificate, session."""
import ssl
import sys
import time
import xmlrpc.client
from xml.etree import ElementTree

url, ca, session = sys.argv[1:]
server = xmlrpc.client.ServerProxy(url, context=ssl.create_default_context(cadata=ca))


def call(method, *params):
    ok, value, code = getattr(server.one, method)(session, *params)
    assert ok and code == 0, (method, value, code)
    return ElementTree.fromstring(value) if str(value).startswith("<") else value


def refused(method, *params):
    ok, message, code = getattr(server.one, method)(session, *params)
    assert not ok, method
    return code, message


def poll(method, id, is_done):
    for _ in range(600):
        info = call(method, id)
        if is_done(info):
            return info
        time.sleep(0.05)
    raise TimeoutError(ElementTree.tostring(info))


def wait_for(vm, state, host=None):
    def has_arrived(info):
        return (info.findtext("STATE"), info.findtext("LCM_STATE")) == state and host in (None, info.findtext(".//HOSTNAME"))

    return poll("vm.info", vm, has_arrived)


RUNNING, OFF = ("3", "3"), ("8", "0")
IMAGE_READY = "1"
assert call("system.version") == "6.8.0"
assert call("clusterpool.info").findtext("CLUSTER/NAME") == "default"
hosts = [int(host.findtext("ID")) for host in call("hostpool.info")]
call("host.status", hosts[1], 1)
assert call("host.info", hosts[1]).findtext("STATE") == "4"
call("host.status", hosts[1], 0)

network = call("vn.allocate", 'NAME = "Private LAN"\nBRIDGE = roost-lan\nAR = [ TYPE = IP4, IP = 10.9.0.10, SIZE = 5 ]', -1)
assert call("vn.info", network).findtext("AR_POOL/AR/IP") == "10.9.0.10"
assert [one.findtext("NAME") for one in call("vnpool.info", -2, network, network)] == ["private-lan"]
call("vn.delete", network)
assert refused("vn.info", network)[0] == 0x400

image = call("image.allocate", f'NAME = "My Image"\nPATH = "https://example.org/a.qcow2"\nSHA256 = {"a" * 64}', 1)
assert poll("image.info", image, lambda info: info.findtext("STATE") == IMAGE_READY).findtext("NAME") == "my-image"
images = {one.findtext("NAME"): one.findtext("ID") for one in call("imagepool.info", -2, -1, -1)}
call("image.delete", image)

text = f'NAME = "Web <&> é"\nCPU = 0.5\nMEMORY = 64\nDISK = [ IMAGE_ID = {images["debian-13"]}, SIZE = 4096 ]\nNIC = [ NETWORK = default ]'
vm = call("vm.allocate", text, True)
assert wait_for(vm, ("2", "0")).findtext("TEMPLATE/DISK/SIZE") == "4096"
call("vm.deploy", vm, hosts[0], False, -1, "")
assert wait_for(vm, RUNNING, "n1").findtext("TEMPLATE/CPU") == "0.5"
call("vm.action", "poweroff", vm)
wait_for(vm, OFF)
call("vm.migrate", vm, hosts[1], False, False, -1, 0)
call("vm.action", "resume", vm)
wait_for(vm, RUNNING)

template = call("template.allocate", text)
assert call("template.info", template, False).findtext("TEMPLATE/MEMORY") == "64"
copies = [call("template.instantiate", template, name, False, "MEMORY = 128", False) for name in ("a", "")]
first, second = [wait_for(copy, RUNNING).find("TEMPLATE") for copy in copies]
assert (first.findtext("MEMORY"), first.findtext("CPU"), first.findtext("DISK/SOURCE")) == ("128", "0.5", "default/image-debian-13")
assert first.findtext("NIC/MAC") != second.findtext("NIC/MAC")
call("template.delete", template, False)
assert len(call("templatepool.info", -2, -1, -1)) == 0

assert len(call("vmpool.infoextended", -2, -1, -1, 3)) == 3
assert [int(one.findtext("ID")) for one in call("vmpool.info", -2, 1, -2, -1)] == copies
call("vm.action", "terminate", vm)
wait_for(vm, ("6", "0"))

assert '"one.vm.chmod" is not supported' in refused("vm.chmod", vm)[1]
assert '"resched" is not supported' in refused("vm.action", "resched", copies[0])[1]
assert "template:2:1: RAW: roost passes no raw data" in refused("vm.allocate", "CPU = 1\nRAW = x")[1]
assert refused("vm.info", "1")[0] == 0x1000
assert refused("vm.info", 999)[0] == 0x400
print("done")
