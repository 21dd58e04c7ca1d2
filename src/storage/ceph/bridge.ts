/**
 * The program behind `CephClient`. It uses Ceph's own Python bindings, which `ceph-common` installs. The first line of its input is the
 * configuration, and each further line is a request. Requests run concurrently, and each gets one line in response.
 */
import { ADMIN_OPERATIONS } from "./admin-operations.ts";
import { RBD_OPERATIONS } from "./rbd-operations.ts";

export const BRIDGE_SOURCE = String.raw`
import errno, json, os, sys, threading
import rados

OPERATIONS = {}

def operation(function):
    OPERATIONS[function.__name__] = function

@operation
def command(daemon, words, data):
    send = cluster.mgr_command if daemon == "mgr" else cluster.mon_command
    code, output, message = send(json.dumps(words), data.encode())
    if code < 0:
        raise OSError(-code, message)
    return output.decode("latin-1")
${ADMIN_OPERATIONS}${RBD_OPERATIONS}
def respond(request):
    try:
        response = {"result": OPERATIONS[request["name"]](**request["args"])}
    except Exception as error:
        code = errno.errorcode.get(getattr(error, "errno", None), "EIO")
        response = {"code": code, "message": getattr(error, "strerror", None) or str(error)}
    with output_lock:
        print(json.dumps({"id": request["id"], **response}), flush=True)

# Whoever has the RBD key can make an image read from a file on the host that opens it ("rbd migration prepare --import-only").
if os.getuid() == 0:
    NOBODY = 65534
    os.setgroups([])
    os.setgid(NOBODY)
    os.setuid(NOBODY)

output_lock = threading.Lock()
config = json.loads(sys.stdin.readline())
cluster = rados.Rados(name=config["entity"], conf=config["options"])
cluster.connect()
for line in sys.stdin:
    threading.Thread(target=respond, args=(json.loads(line),), daemon=True).start()
os._exit(0)
`;
