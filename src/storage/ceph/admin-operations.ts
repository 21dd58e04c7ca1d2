/** The coordinator's operations in the program of bridge.ts. */
export const ADMIN_OPERATIONS = String.raw`
def ask_monitor(prefix, data=b"", **words):
    code, output, message = cluster.mon_command(json.dumps({"prefix": prefix, **words}), data)
    if code < 0:
        raise OSError(-code, message)
    return output

@operation
def set_crush_map(source, version):
    import subprocess, tempfile
    with tempfile.NamedTemporaryFile("w") as text, tempfile.NamedTemporaryFile() as compiled:
        text.write(source)
        text.flush()
        run = subprocess.run(["crushtool", "-c", text.name, "-o", compiled.name], capture_output=True, text=True)
        if run.returncode != 0:
            raise OSError(errno.EINVAL, run.stderr.strip())
        ask_monitor("osd setcrushmap", compiled.read(), prior_version=version)

@operation
def purge_osd(osd, uuid, up_from):
    osds = json.loads(ask_monitor("osd dump", format="json"))["osds"]
    if not any((one["osd"], one["uuid"], one["up_from"]) == (osd, uuid, up_from) for one in osds):
        raise OSError(errno.ESTALE, f"osd.{osd} has changed")
    ask_monitor("osd down", ids=[str(osd)])
    ask_monitor("osd purge-actual", id=osd, yes_i_really_mean_it=True)

@operation
def is_pool_used(pool, metadata_pool):
    import rbd
    with cluster.open_ioctx(pool) as data, cluster.open_ioctx(metadata_pool) as metadata:
        data.set_namespace(rados.LIBRADOS_ALL_NSPACES)
        if any(one.key != "rbd_info" for one in data.list_objects()):
            return True
        # An image that was never written to has no objects in its data pool.
        for entry in [*rbd.RBD().list2(metadata), *rbd.RBD().trash_list(metadata)]:
            with rbd.Image(metadata, image_id=entry["id"], read_only=True) as image:
                if image.data_pool_id() == data.get_pool_id():
                    return True
    return False
`;
