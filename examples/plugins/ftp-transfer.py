#!/usr/bin/env python3
"""An image transfer plugin for `roost image import NAME ftp://HOST/PATH`. See `roost docs plugin-protocol`."""
import json
import shutil
import sys
import urllib.request


def hello(**_):
    return {"protocol": 1, "name": "ftp-transfer", "version": "1.0", "schemes": ["ftp"]}


def fetch(url, path, **_):
    with urllib.request.urlopen(url, timeout=30) as source, open(path, "wb") as target:
        shutil.copyfileobj(source, target)
    return {}


for line in sys.stdin:
    request = json.loads(line)
    try:
        response = {"result": {"hello": hello, "fetch": fetch}[request["method"]](**request["params"])}
    except Exception as error:
        response = {"error": {"message": str(error)}}
    print(json.dumps({"id": request["id"], **response}), flush=True)
