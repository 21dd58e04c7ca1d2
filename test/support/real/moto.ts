/**
 * moto, an imitation of AWS, behind a front that adds what it lacks. Import this module before private-network.ts, because installing it needs
 * the network. It takes 472 MB, so only long tests use it.
 */
import { execFileSync, spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { networkInterfaces } from "node:os";
import { join } from "node:path";
import aws4 from "aws4";
import { CHECKOUT } from "../../../scripts/lab/paths.ts";
import { sleep } from "../../../src/base/async/timeout.ts";
import { IDLE_CONTEXT } from "../fakes/cloud-context.ts";
import { AwsClient } from "../../../src/cloud/ec2/client.ts";
import type { CloudSpec } from "../../../src/model/cloud/cloud.ts";
import { Ec2Front, type FrontOptions } from "./ec2-front.ts";
import { readGuide } from "../guide.ts";

const CONDA_PREFIX = join(CHECKOUT, ".lab", "moto");
const SERVER = join(CONDA_PREFIX, "bin", "moto_server");
const PORT = 5_000;
const REGION = "us-east-1";
const START_TIMEOUT_MS = 180_000;

/** Debian 12 does not package it. @returns why it is unavailable, or false */
function installMoto(): string | false {
  if (existsSync(SERVER)) return false;
  if (spawnSync("micromamba", ["--version"]).status !== 0) return "needs micromamba to install moto from conda-forge";
  execFileSync("micromamba", ["create", "-q", "-y", "-p", CONDA_PREFIX, "--override-channels", "-c", "conda-forge", "moto"]);
  return false;
}

/** For tap's `skip` option. moto listens on a fixed port, and hands out Amazon's real addresses. */
export const motoMissing =
  installMoto() || (Object.keys(networkInterfaces()).some((name) => name !== "lo") && "needs a network namespace of its own");

export interface Moto {
  front: Ec2Front;
  /** A cloud that leads to the front. Its key has only the IAM policy from the documentation. */
  cloud: CloudSpec;
  /** The id of a machine image. */
  image: string;
  /** Bypasses the front, and may do anything. */
  admin: AwsClient;
  stop: () => Promise<void>;
}

/** Signatures and the IAM policy are checked. */
export async function startMoto(options: FrontOptions = {}): Promise<Moto> {
  const server = spawn("setpriv", ["--pdeathsig", "KILL", SERVER, "-H", "127.0.0.1", "-p", String(PORT)], {
    env: { PATH: process.env["PATH"], AWS_EC2_METADATA_DISABLED: "true", MOTO_EC2_LOAD_DEFAULT_AMIS: "false" },
    stdio: process.env["ROOST_MOTO_LOG"] === undefined ? "ignore" : ["ignore", "ignore", "inherit"],
  });
  const exited = once(server, "exit");
  const endpoint = `http://127.0.0.1:${PORT}`;
  const post = (path: string, body: string, headers = {}) => fetch(endpoint + path, { method: "POST", body, headers });
  const deadlineMs = performance.now() + START_TIMEOUT_MS;
  for (; (await fetch(`${endpoint}/moto-api/`).catch(() => null)) === null; await sleep(200))
    if (performance.now() > deadlineMs || server.exitCode !== null) throw new Error("moto did not start");

  const callAnonymously = async (service: string, Version: string, parameters: Record<string, string>): Promise<string> => {
    const body = new URLSearchParams({ Version, ...parameters }).toString();
    const { headers } = aws4.sign({ service, region: REGION, body }, { accessKeyId: "none", secretAccessKey: "none" });
    return await (await post("/", body, { authorization: headers!["Authorization"], "content-type": headers!["Content-Type"] })).text();
  };
  const createUser = async (UserName: string, PolicyDocument: string) => {
    const call = (Action: string, more = {}) => callAnonymously("iam", "2010-05-08", { Action, UserName, ...more });
    await call("CreateUser");
    await call("PutUserPolicy", { PolicyName: "policy", PolicyDocument });
    const key = await call("CreateAccessKey");
    return { accessKeyId: /<AccessKeyId>([^<]+)/.exec(key)![1]!, secret: /<SecretAccessKey>([^<]+)/.exec(key)![1]! };
  };
  const anything = { Version: "2012-10-17", Statement: [{ Effect: "Allow", Action: "*", Resource: "*" }] };
  const adminKey = await createUser("admin", JSON.stringify(anything));
  const key = await createUser("roost", /```json\n(.*?)```/s.exec(readGuide("clouds#ec2"))![1]!);
  // The first request to a service loads its code, which can take longer than the driver waits.
  const registered = await callAnonymously("ec2", "2016-11-15", { Action: "RegisterImage", Name: "base", RootDeviceName: "/dev/sda1" });
  const image = /<imageId>([^<]+)/.exec(registered)![1]!;
  await callAnonymously("elasticloadbalancing", "2015-12-01", { Action: "DescribeLoadBalancers" });
  await post("/moto-api/reset-auth", "0", { "content-type": "text/plain" });

  const front = await Ec2Front.start({ port: PORT, region: REGION, key: { ...key, secretAccessKey: key.secret } }, options);
  const cloud: CloudSpec = {
    id: "cloud-1",
    name: "aws",
    driver: "ec2",
    endpoint: front.endpoint,
    region: REGION,
    caFingerprint: "",
    ...key,
    images: {},
    instanceTypes: [{ name: "t3.small", cpus: 2, memoryMib: 2_048, costPerHour: 20_800 }],
    maxVms: 100,
    vdcs: [],
  };
  const admin = new AwsClient({ cloud: { ...cloud, ...adminKey, endpoint }, clusterId: "", ...IDLE_CONTEXT });
  const stop = async (): Promise<void> => {
    admin.close();
    await front.stop();
    server.kill("SIGKILL");
    await exited;
  };
  return { front, cloud, image, admin, stop };
}
