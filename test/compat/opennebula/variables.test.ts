/** OpenNebula's `$VARIABLES`, and the encodings in CONTEXT. */
import { execFileSync } from "node:child_process";
import { gzipSync } from "node:zlib";
import t from "tap";
import { readTemplate } from "../../../src/model/opennebula/read.ts";

const catalog = { pools: [], networks: [], images: [], hosts: [] };

function read(text: string, options = {}): { context: Record<string, unknown>; warnings: string } {
  const { fields, warnings } = readTemplate("f", text, { catalog, user: "ann", userKeys: ["ssh-rsa A"], ...options });
  return { context: fields["context"] as never, warnings: warnings.join("\n") };
}

const TEMPLATE = String.raw`NAME = "Web 1" MEMORY = 512 APP_DIR = "/srv/app" NESTED = "$APP_DIR" EMPTY = ""
  USER_INPUTS = [ PORT = "M|number|The port| |8080", SETUP = "M|text|Setup", NOTE = "O|text|A note" ]
  NIC = [ BRIDGE = br0 ] NIC = [ NETWORK = "Lab LAN" ] NIC = [ NETWORK = dmz, IP = 10.0.0.7 ]`;
const withUserData = (text: string): string =>
  `${TEMPLATE} CONTEXT = [ LOG_DIR = "$APP_DIR/log", USER_DATA = "${text.replaceAll('"', String.raw`\"`)}" ]`;

t.test("what the template or OpenNebula defines is substituted", async (t) => {
  for (const [text, expected] of [
    ["chown -R app $APP_DIR/", "chown -R app /srv/app/"],
    ["$app_dir ${APP_DIR}x $MEMORY$NAME", "/srv/app /srv/appx 512web-1"],
    ["$LOG_DIR $CONTEXT[LOG_DIR]", "/srv/app/log /srv/app/log"],
    ["$PORT", "8080"],
    ["$UNAME $GNAME $USER[SSH_PUBLIC_KEY]", "ann default ssh-rsa A"],
    ['$NIC[BRIDGE] $NIC[IP, NETWORK="dmz"] $NIC[IP,NIC_ID=2]', "br0 10.0.0.7 10.0.0.7"],
    ['$VMID $NIC[IP, NETWORK="Lab LAN"] $NIC[MAC]', "__ROOST_VM_NUMBER__ __ROOST_NIC1_IP__ __ROOST_NIC0_MAC__"],
    // As in OpenNebula, a value is not searched for further variables.
    ["$NESTED", "$APP_DIR"],
    [String.raw`\$APP_DIR $1 $(id) $6$name$memory`, String.raw`\$APP_DIR $1 $(id) $6$name$memory`],
  ] as const) {
    const { context, warnings } = read(withUserData(text));
    t.equal(context["user-data"], expected, text);
    t.notMatch(warnings, "CONTEXT/USER_DATA");
  }
  t.notMatch(read(withUserData("$APP_DIR")).warnings, "APP_DIR", "an attribute that was used is not called ignored");
  t.equal(read(withUserData("$NAME"), { isTemplate: true }).context["user-data"], "__ROOST_VM_NAME__", "each VM has its own name");
});

t.test("every attribute of CONTEXT that has an effect can contain variables", async (t) => {
  const keys = [
    "HOSTNAME",
    "SET_HOSTNAME",
    "USERNAME",
    "SSH_PUBLIC_KEY",
    "SSH_KEY",
    "CRYPTED_PASSWORD",
    "USER_DATA",
    "USERDATA",
    "START_SCRIPT",
  ];
  for (const key of keys) t.match(JSON.stringify(read(`A = value CONTEXT = [ ${key} = "$A" ]`).context), "value", key);
  for (const key of ["START_SCRIPT_BASE64", "CRYPTED_PASSWORD_BASE64", "USERDATA_ENCODING = base64, USER_DATA"])
    t.match(JSON.stringify(read(`A = "${btoa("value")}" CONTEXT = [ ${key} = "$A" ]`).context), "value", key);
  t.equal(readTemplate("f", 'N = 4 REQUIREMENTS = "cpus > $N"', { catalog }).fields["requirements"], "cpus > 4");
});

t.test("other variables stay, and empty ones cause a warning too", async (t) => {
  process.env["ROOST_TEST_SECRET"] = "secret";
  t.teardown(() => void delete process.env["ROOST_TEST_SECRET"]);
  const text = "$ROOST_TEST_SECRET ${HOME} $constructor $list[0] $USER_DATA";
  const { context, warnings } = read(withUserData(text));
  t.equal(context["user-data"], text);
  t.match(warnings, "CONTEXT/USER_DATA: leaving $ROOST_TEST_SECRET, $HOME, $constructor, $list, $USER_DATA");
  for (const name of ["$EMPTY", "$NOTE"]) t.match(read(withUserData(`rm -r ${name}/`)).warnings, `${name} is empty`);
});

t.test("a variable that has a meaning, but no value in roost, is refused", async (t) => {
  for (const [text, message] of [
    ["$SETUP", /^f:3:\d+: CONTEXT\/USER_DATA: \$SETUP is a mandatory user input; add SETUP = "…" to the template/],
    ["${APP_DIR%/}", "write $APP_DIR"],
    ...["$UID", "$TEMPLATE", "$USER[EMAIL]", "$NETWORK[DNS, NETWORK_ID=0]", "$NIC[IP]", "$NIC[IP, NETWORK=other]"].map(
      (name) => [name, `roost has no value for ${name}`] as const,
    ),
  ] as const)
    t.throws(() => read(withUserData(text)), { message }, text);
  t.doesNotThrow(() => read('CONTEXT = [ OWNER = "$UID" ]'), "unless the attribute has no effect");
  t.throws(() => read('REQUIREMENTS = "label.a = $VMID"'), { message: "only in CONTEXT" });
  t.throws(() => read('CONTEXT = [ PASSWORD = a, START_SCRIPT = "$PASSWORD" ]'), { message: "CONTEXT/PASSWORD" });
});

t.test("substitution is bounded", async (t) => {
  const large = `A = "${"x".repeat(100_000)}"`;
  for (const text of [
    `${large} CONTEXT = [ USER_DATA = "${"$A ".repeat(100)}" ]`,
    `${large} CONTEXT = [ B = "$A $A", USER_DATA = "${"$B ".repeat(100)}" ]`,
    `A = x CONTEXT = [ USER_DATA = "${"$A ".repeat(2_000)}" ]`,
  ])
    t.throws(() => read(text), { message: /^f:1:\d+: CONTEXT\/\w+: expected at most 1000 variables[^\n;]*$/ });
  t.throws(() => read(`${large} RANK = "$A"`), { message: "at most 4096 characters" });
  t.equal(read('CONTEXT = [ A = "$B", B = "$A", USER_DATA = "$A" ]').context["user-data"], "$B");
});

t.test("a start script gets the variables of CONTEXT in its environment", async (t) => {
  const withScript = (script: string): string =>
    `DIR = "/srv/it's $(here)" CONTEXT = [ APP_DIR = "$DIR", UNUSED = "$UID", START_SCRIPT_BASE64 = "${btoa(script)}" ]`;
  for (const start of ["", "#!/bin/bash -e\n"]) {
    const { context, warnings } = read(withScript(`${start}OWN=1; echo "$APP_DIR/$OWN$ETH0_IP"`));
    t.equal(execFileSync("sh", ["-c", context["user-data"] as string], { encoding: "utf8" }), "/srv/it's $(here)/1\n");
    t.match(warnings, "gets no value for $ETH0_IP\n");
  }
  t.match(read(withScript("#!/usr/bin/python3\nos.environ['APP_DIR']")).warnings, "not a shell script, so it gets no value for APP_DIR");
});

t.test("user data in base64 is decoded", async (t) => {
  const decode = (text: string, encoding = "base64"): unknown =>
    read(`A = b CONTEXT = [ USERDATA_ENCODING = ${encoding}, USER_DATA = "${text}" ]`).context["user-data"];
  t.equal(decode(btoa("#cloud-config\n# $A\n")), "#cloud-config\n# $A\n");
  const compressed = gzipSync("#cloud-config\n").toString("base64");
  t.equal(decode(compressed), `data:;base64,${compressed}`);
  t.throws(() => decode("#cloud-config"), { message: "CONTEXT/USER_DATA: expected base64" });
  t.throws(() => decode("a", "rot13"), { message: "USERDATA_ENCODING: expected base64" });
});
