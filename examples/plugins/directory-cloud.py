#!/usr/bin/python3
"""A cloud driver for roost whose instances are only entries in a file. Replace `Cloud` with calls to your provider.

    roost cloud create demo --driver plugin --plugin directory-cloud.py --endpoint /etc/roost/programs/directory-cloud.py/state \
        --secret-file secret.txt --image debian-13=base

That is the only directory that it can write to. It must contain the file `secret`, and an empty file for each image, such as `images/base`.
"""
import fcntl
import json
import os
import sys


class Failure(Exception):
    def __init__(self, code, message):
        super().__init__(message)
        self.code = code


class Cloud:
    """Each method is one request. It sees only the instances that have this cluster's tag."""

    def __init__(self, path, cluster_id, instances):
        self.path = path
        self.cluster_id = cluster_id
        self.instances = instances.setdefault(cluster_id, {})

    def check(self):
        return {}

    def list(self):
        return {"instances": list(self.instances.values())}

    def launch(self, spec):
        # The same request must always lead to the same instance, even after that has been terminated.
        token = f"{self.cluster_id}/{spec['vmId']}/{spec['generation']}"
        if token not in self.instances:
            if spec["image"] not in os.listdir(os.path.join(self.path, "images")):
                raise Failure("invalid", f"there is no image {spec['image']}")
            endpoint = {"tunnelEndpoint": f"192.0.2.1:{spec['tunnelPort']}"} if spec["tunnelPort"] else {}
            self.instances[token] = {"id": token, "vmId": spec["vmId"], "generation": spec["generation"], "state": "running", **endpoint}
        return self.instances[token]

    def start(self, id):
        return self.change(id, "running")

    def stop(self, id, force):
        return self.change(id, "stopped")

    def reboot(self, id):
        return self.change(id, "running")

    def terminate(self, id):
        self.find(id)["state"] = "terminated"
        return {"state": "terminated"}

    def change(self, id, state):
        if self.find(id)["state"] == "terminated":
            raise Failure("invalid", f"instance {id} has been terminated")
        self.find(id)["state"] = state
        return {}

    def find(self, id):
        if id not in self.instances:
            raise Failure("invalid", f"instance {id} does not belong to this cluster")
        return self.instances[id]


ARGUMENTS = {"check": [], "list": [], "launch": ["spec"], "start": ["id"], "stop": ["id", "force"], "reboot": ["id"], "terminate": ["id"]}


def handle(method, params):
    if method == "hello":
        return {"protocol": 1, "name": "directory-cloud", "version": "1.0", "cloud": True}
    name, path = method.removeprefix("cloud."), params["cloud"]["endpoint"]
    state = os.path.join(path, "instances.json")
    with open(os.path.join(path, "secret")) as secret:
        if secret.read().strip() != params["cloud"]["secret"]:
            raise Failure("denied", "the secret is wrong")
        # roost starts a process for each request, and several can run at once.
        fcntl.flock(secret, fcntl.LOCK_EX)
        instances = json.load(open(state)) if os.path.exists(state) else {}
        result = getattr(Cloud(path, params["clusterId"], instances), name)(*(params[key] for key in ARGUMENTS[name]))
        with open(state + ".new", "w") as file:
            json.dump(instances, file)
        os.replace(state + ".new", state)
        return result


for line in sys.stdin:
    request = json.loads(line)
    try:
        response = {"result": handle(request["method"], request["params"])}
    except Failure as failure:
        response = {"error": {"code": failure.code, "message": str(failure)}}
    except OSError as error:
        response = {"error": {"code": "unavailable", "message": str(error)}}
    print(json.dumps({"id": request["id"], **response}), flush=True)
