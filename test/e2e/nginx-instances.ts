/** Gives moto's instances a body: namespaces with a root file system of their own, which run the shell scripts in the user data. */
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { copyFile, mkdir, open, symlink, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { NGINX_DIRS, NGINX_FILES, NGINX_PATH } from "../../scripts/guest/nginx.ts";
import { run } from "../../scripts/lab/run.ts";
import type { LaunchedInstance } from "../support/real/ec2-front.ts";

/** This process's address on the link to each instance. It must be in a private network namespace, where it routes for them. */
const ROUTER = "198.18.0.1";

export class NginxInstances {
  readonly #dir: string;
  readonly #running = new Map<string, ChildProcess>();
  #count = 0;

  constructor(dir: string) {
    this.#dir = dir;
  }

  async launch({ id, publicIp, userData }: LaunchedInstance): Promise<void> {
    const root = join(this.#dir, id);
    for (const dir of [...NGINX_DIRS, "usr", "dev", "proc", "opt"]) await mkdir(join(root, dir), { recursive: true });
    for (const dir of ["bin", "sbin", "lib", "lib64"]) await symlink(`usr/${dir}`, join(root, dir));
    await copyFile(NGINX_PATH, join(root, "opt", "nginx"));
    const scripts = userData.match(/^#!\/bin\/sh$[^]*?(?=^--roost)/gm) ?? [];
    const files = { ...NGINX_FILES, "etc/resolv.conf": "", ...Object.fromEntries(scripts.map((script, i) => [`part-${i}`, script])) };
    for (const [path, text] of Object.entries(files)) await writeFile(join(root, path), text);
    const link = `cloud${++this.#count}`;
    const boot = `echo >&3; read -r plugged
      hostname ${/"hostname":"([\w-]+)"/.exec(userData)?.[1]}
      ip link set lo up; ip link set eth0 up; ip address add ${publicIp} peer ${ROUTER} dev eth0; ip route add default via ${ROUTER}
      mount -n --bind -o ro /usr usr; mount -n --bind /dev dev; mount -n -t proc proc proc
      for part in part-*; do PATH=/opt:/usr/sbin:/usr/bin chroot . sh $part; done
      exec sleep infinity`;
    await using log = await open(join(this.#dir, `${id}.log`), "w");
    const unshare = "--pdeathsig KILL unshare --net --mount --uts --pid --kill-child sh -ec".split(" ");
    const child = spawn("setpriv", [...unshare, boot], { cwd: root, stdio: ["pipe", log.fd, log.fd, "pipe"] });
    this.#running.set(id, child);
    await once(child.stdio[3]!, "data");
    const steps = `link add ${link} up type veth peer name eth0 netns ${child.pid}\naddress add ${ROUTER} peer ${publicIp} dev ${link}\n`;
    await run(["ip", "-batch", "-"], { input: steps });
    child.stdin!.end("\n");
  }

  terminate({ id }: Pick<LaunchedInstance, "id">): void {
    this.#running.get(id)?.kill("SIGKILL");
  }

  terminateAll(): void {
    for (const id of this.#running.keys()) this.terminate({ id });
  }
}
