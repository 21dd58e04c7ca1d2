/** Images: import, list and delete them. Each is one or several volumes (src/model/image/image.ts). */
import { isAllZeros, MAX_ZERO_RUN_BYTES } from "../../base/zeros.ts";
import { MAX_DISK_BYTES } from "../../model/vm/validate-disks.ts";
import type { FilePart } from "../../storage/pool.ts";
import { denied, invalid, notFound, precondition, unavailable } from "../../base/errors.ts";
import { IMAGE_ACTIONS } from "../../model/image/actions.ts";
import { EXPORT_FORMATS, type ExportFormat, KNOWN_IMAGES } from "../../model/image/catalog.ts";
import { didYouMean } from "../../base/text/suggest.ts";
import type { Image } from "../../gen/roost/v1/image.ts";
import { isValidName, NAME_RULE } from "../../model/vm/validator.ts";
import { isResponsive, type Node } from "../../model/node/node.ts";
import { imageFileName, groupImageCopies, requireImageNameFree } from "../../model/image/image.ts";
import { findPoolByName, hasFiles, requirePreferredPool } from "../../model/pool/pool.ts";
import {
  describeSource,
  listNodesWithPool,
  parseUploadSource,
  type Volume,
  volumeNodeId,
  volumeReference,
  findAttachedVolume,
} from "../../model/volume/volume.ts";
import type { View } from "../../model/view.ts";
import { DEFAULT_VDC } from "../../model/vm/vm.ts";
import { formatText } from "../../model/messages/format.ts";
import { voterRequiredError } from "../../state/authorization.ts";
import type { Command } from "../../state/commands.ts";
import { requireImportNode } from "../../state/volume/volumes.ts";
import type { PublishedImage } from "../../storage/images/cloud-images.ts";
import { serveActions } from "../actions.ts";
import { requireRole } from "../auth/authorize.ts";
import { type ApiHandlers, type CallContext, propose, proposeOnce, readState, serveRead, timeLeftMs } from "../context.ts";
import { findNode, findVm, findVolume } from "../lookup.ts";
import { chooseSourceNode, parseVolumeSource } from "../volume/source.ts";
import { mapSliced } from "../../base/async/time-slicing.ts";
import { canUseNode } from "../../model/access/grants.ts";
import { unfiltered } from "../auth/vdc-scope.ts";
import { nodeCaller } from "../../cluster/node-calls.ts";
import { nodeName } from "../../model/node/name.ts";
import { isUnowned, Ownership } from "../../model/volume/owners.ts";
import { listVolumeUsers } from "../../model/volume/users.ts";
import { findDiskVolume } from "../../model/volume/expected-file.ts";

function getImageId([first]: readonly Volume[]): string {
  return first?.imageId ?? first?.id ?? "";
}

function toImage(view: View, name: string, copies: readonly Volume[], ownership = new Ownership(unfiltered(view))): Image {
  const [first] = copies.toSorted((a, b) => a.createdAtMs - b.createdAtMs);
  const ready = copies.filter(({ state }) => state === "ready");
  // Other datacenters and `roost image copy` take the default vdc for a proof that it is public.
  const tenant = copies.flatMap((volume) => ownership.listWriters(volume)).find((vdc) => vdc !== DEFAULT_VDC);
  const users = new Set(copies.flatMap((volume) => listVolumeUsers(view, volume).map((vm) => vm.definition.name)));
  return {
    id: getImageId(copies),
    name,
    state: ready.length > 0 ? "ready" : (first?.state ?? ""),
    sizeBytes: ready[0]?.sizeBytes ?? 0,
    format: ready[0]?.format ?? "",
    pool: first?.pool ?? "",
    nodes: ready.flatMap(({ nodeId }) => (nodeId === null ? [] : [nodeName(view, nodeId)])).toSorted(),
    usedBy: [...users],
    source: formatText(describeSource(first?.source ?? "")),
    // It is the checksum of the imported file, which a pool without files has converted.
    checksum: hasFiles(findPoolByName(view, first?.pool ?? "")) ? (ready[0]?.checksum ?? first?.checksum ?? "") : "",
    vdc: tenant ?? first?.vdc ?? DEFAULT_VDC,
    createdAtMs: first?.createdAtMs ?? 0,
    isIso: ready.some(({ isIso }) => isIso === true),
  };
}

function findCreated({ store }: CallContext, name: string): Image | null {
  const view = store.view();
  const copies = groupImageCopies(view).get(name);
  return copies === undefined ? null : toImage(view, name, copies);
}

/** The name of an image may have a version in it: ubuntu-24.04. */
function validateImageName(field: string, name: string): void {
  if (!isValidName(name.replaceAll(/(?<=\d)\.(?=\d)/g, "-")))
    throw invalid(field, `expected ${NAME_RULE}; dots are allowed between digits`);
}

/** Leaves out the disks of templates. */
function listImages(view: View): Map<string, Volume[]> {
  return new Map([...groupImageCopies(view)].filter(([, copies]) => copies.every(({ role }) => role.kind !== "snapshot")));
}

/** Returns its copies. @param name or its ID */
export function findImage(view: View, name: string): Volume[] {
  const images = listImages(view);
  const copies = images.get(name) ?? [...images.values()].find((one) => getImageId(one) === name);
  if (copies !== undefined) return copies;
  const hint = KNOWN_IMAGES.has(name)
    ? `download it with \`roost image import ${name}\``
    : `list images with \`roost image list\`${didYouMean(name, [...images.keys()])}`;
  throw notFound("image", name, hint);
}

/** Nodes that can read this copy. */
function listCopyLocations(view: View, volume: Volume): { volume: Volume; node: Node }[] {
  const pool = view.pools.get(view.poolIdByName.get(volume.pool) ?? "");
  const ids = volume.nodeId !== null ? [volume.nodeId] : pool === undefined ? [] : listNodesWithPool(view.nodes.values(), pool);
  return ids.flatMap((id) => {
    const node = view.nodes.get(id);
    return node === undefined ? [] : [{ volume, node }];
  });
}

/** Picks a node that can access both the volume and the image's pool, preferring the serving node. */
function chooseCopyNode(view: View, from: Volume, pool: string, ownId: string): { pool: string; nodeId: string } {
  const name = pool || requirePreferredPool(view);
  // The row of a file that is used in place names no node.
  const isLocal = findPoolByName(view, from.pool)?.shared === false;
  const home = volumeNodeId(view, from) ?? (isLocal ? (listVolumeUsers(view, from)[0]?.homeNodeId ?? null) : null);
  const here = listPoolNodes(view, name);
  const isShared = findPoolByName(view, name)?.shared === true;
  const isAllowed = (id: string): boolean =>
    home === null ? isShared || canUseNode(unfiltered(view).vdcs.get(from.vdc), view.nodes.get(id)!) : id === home;
  const able = listPoolNodes(view, from.pool).filter((id) => here.includes(id) && isAllowed(id));
  const nodeId = able.includes(ownId) ? ownId : able[0];
  if (nodeId !== undefined) return { pool: name, nodeId };
  const hint = "check the pools with `roost pool list`, or choose another pool with `--pool`";
  throw precondition("no-node-for-copy", `no node can currently access both ${volumeReference(from)} and pool ${name}`, hint);
}

function listPoolNodes(view: View, pool: string): string[] {
  const row = view.pools.get(view.poolIdByName.get(pool) ?? "");
  return row === undefined ? [] : listNodesWithPool(view.nodes.values(), row);
}

/** The disk that the VM boots from by default. */
function findBootDisk(view: View, name: string): Volume {
  const vm = findVm(view, name);
  const { definition, homeNodeId } = vm;
  const disk = definition.disks.find((one) => one.device === "disk");
  const found = disk && findDiskVolume(view, vm, disk);
  // In a local pool, a file of that name on another node is a different file.
  const volume = found?.vmId === null ? { ...found, nodeId: homeNodeId ?? found.nodeId } : found;
  if (volume !== undefined) return volume;
  throw precondition("no-disks", `VM ${definition.name} has no disks`);
}

/** A description that stays meaningful after the VM is deleted. */
function describeVolume(view: View, volume: Volume): string {
  const vm = view.vms.get(volume.vmId ?? "");
  const disk = vm?.definition.disks.find((one) => findAttachedVolume(view, vm.id, one) === volume);
  return vm === undefined || disk === undefined ? volumeReference(volume) : `disk ${disk.target} of VM ${vm.definition.name}`;
}

/** Chooses where to create an image. The node defaults to the serving node, if that can access the pool. */
export function chooseImportTarget(
  view: View,
  { pool, node }: { pool: string; node: string },
  ownId: string,
): { pool: string; nodeId: string } {
  const name = pool || requirePreferredPool(view);
  if (node !== "") return { pool: name, nodeId: findNode(view, node).id };
  const able = listPoolNodes(view, name);
  return { pool: name, nodeId: able.includes(ownId) ? ownId : (able[0] ?? ownId) };
}

/** Resolves a well-known image name to its URL and checksum. A checksum from the caller overrides the published one. */
async function resolveKnownImage(
  context: CallContext,
  { source, checksum }: { source: string; checksum: string },
): Promise<PublishedImage> {
  const known = KNOWN_IMAGES.get(source);
  if (known === undefined) return { source, checksum, trust: "" };
  const found = await context.subsystems.external.findPublished(known, context.arch, {
    timeoutMs: timeLeftMs(context),
    signal: context.signal,
  });
  return checksum === "" ? found : { source: found.source, checksum, trust: "" };
}

function isWorker({ identity, store }: CallContext): boolean {
  return identity.kind === "node" && store.view().nodes.get(identity.nodeId)?.role !== "voter";
}

/** An image may be a tenant's disk. Only operators of its vdc and of those that have written to it, voters, and nodes that are assigned a copy may read it. */
function requireReader(context: CallContext, view: View, volume: Volume): void {
  const { identity } = context;
  const { image = "", vdc, role } = volume;
  if (identity.kind !== "node") {
    const owners = vdc !== DEFAULT_VDC || role.kind === "snapshot" ? [vdc] : [];
    const writers = new Ownership(unfiltered(view)).listWriters(volume);
    for (const scope of [...owners, ...writers])
      requireRole(identity, view, { right: "operator", scope, what: `downloading image ${image}` });
  } else if (
    isWorker(context) &&
    groupImageCopies(view)
      .get(image)
      ?.some(({ nodeId }) => nodeId === identity.nodeId) !== true
  )
    throw denied(
      "node-not-assigned",
      `node ${nodeName(view, identity.nodeId)} is not a voter and has not been assigned a copy of image ${image}`,
    );
}

/** The caller can delay a download for as long as they like. By then, the file or its name may have passed to another vdc. */
async function* whileReadable<Part>(context: CallContext, { id, image = "" }: Volume, parts: AsyncIterable<Part>): AsyncGenerator<Part> {
  let checkedIndex = -1;
  for await (const part of parts) {
    const view = unfiltered(context.store.view());
    const volume = view.volumes.get(id);
    if (volume?.state !== "ready") throw notFound("image", image);
    if (view.index !== checkedIndex) requireReader(context, view, volume);
    checkedIndex = view.index;
    yield part;
  }
}

function parseExportFormat(wanted: string, from: number): ExportFormat | undefined {
  if (wanted === "") return undefined;
  const format = EXPORT_FORMATS.find((one) => one === wanted);
  if (format === undefined) throw invalid("format", `expected one of ${EXPORT_FORMATS.join(", ")}`);
  if (from !== 0) throw invalid("from", "cannot be combined with a format, because each conversion yields a different file");
  return format;
}

function actOnImage(
  context: CallContext,
  { image: name, requestId }: { image: string; requestId: string },
  toCommand: (image: { id: string | undefined; name: string }, view: View) => Command,
): Promise<{ taskId: string; taskIds: string[] }> {
  return proposeOnce(context, requestId, (view) => {
    const { image, imageId } = findImage(view, name)[0]!;
    return toCommand({ id: imageId, name: image! }, view);
  });
}

export const imageService: ApiHandlers<"ImageService"> = {
  ListImages: serveRead(async (view, _request, context) => {
    const images = [...listImages(view)].toSorted(([a], [b]) => (a < b ? -1 : 1));
    const ownership = new Ownership(unfiltered(view));
    return { images: await mapSliced(context, images, ([name, copies]) => toImage(view, name, copies, ownership)) };
  }),

  GetImage: serveRead((view, request) => {
    const copies = findImage(view, request.image);
    const [upload = ""] = copies.flatMap(({ source }) => parseUploadSource(source)?.name ?? []);
    return { image: toImage(view, copies[0]!.image!, copies), upload };
  }),

  async ImportImage({ name, source, checksum, pool, node, requestId }, context) {
    validateImageName("name", name);
    const { trust, ...found } = await resolveKnownImage(context, { source, checksum });
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    const from = parseVolumeSource(context, { path: found.source, checksum: found.checksum });
    const { nodeId: preferred, ...place } = chooseImportTarget(view, { pool, node }, context.nodeId);
    const nodeId = chooseSourceNode(view, from.source, preferred, node === "" ? listPoolNodes(view, place.pool) : []);
    const volume = { id: context.newId(), ...place, file: imageFileName(name), ...from, image: name };
    const { taskIds } = await propose(context, { type: "volume.import", volume, nodeId }, requestId);
    return { image: findCreated(context, name), taskId: taskIds?.[0] ?? "", verification: trust };
  },

  async CaptureImage({ name, vm, volume, pool, allVdcs, requestId }, context) {
    validateImageName("name", name);
    if ((vm === "") === (volume === "")) throw invalid("volume", "expected either a VM or a volume");
    const { taskId } = await proposeOnce(context, requestId, (view) => {
      const from = vm === "" ? findVolume(view, volume) : findBootDisk(view, vm);
      const hasTenants = [...unfiltered(view).vdcs.keys()].some((vdc) => vdc !== DEFAULT_VDC);
      // A file that a VM writes in place holds the data of that VM's vdc.
      const writer = new Ownership(unfiltered(view)).listWriters(from)[0];
      const owner = writer ?? from.vdc;
      if (!allVdcs && hasTenants && owner === DEFAULT_VDC && (writer !== undefined || !isUnowned(from)))
        throw precondition(
          "image-private",
          "all vdcs could read an image of a disk in vdc default",
          "to allow that, add `--for-all`; to keep it private, use `roost template create`",
        );
      if (!allVdcs && owner !== DEFAULT_VDC && KNOWN_IMAGES.has(name))
        throw invalid("name", `${name} is reserved for the public image of that name`, "choose another name");
      const place = chooseCopyNode(view, from, pool, context.nodeId);
      const made = {
        id: context.newId(),
        pool: place.pool,
        file: imageFileName(name),
        image: name,
        vdc: allVdcs ? DEFAULT_VDC : owner,
        source: `volume:${volumeReference(from)} ${describeVolume(view, from)}`,
      };
      return { type: "volume.import", volume: made, nodeId: place.nodeId };
    });
    return { image: findCreated(context, name), taskId };
  },

  async UploadImage({ upload, image, anyContent, offset, data, zeroBytes, cancel, ...requested }, context) {
    if (parseUploadSource(`upload:${upload}/0`) === null)
      throw invalid("upload", "expected a name of 1 to 64 letters, digits, dashes and underscores");
    if (image !== "") validateImageName("image", image);
    const mayBeZeros = data.length === 0 && offset > 0 && offset + zeroBytes <= MAX_DISK_BYTES;
    if (zeroBytes < 0 || zeroBytes > (mayBeZeros ? MAX_ZERO_RUN_BYTES : 0))
      throw invalid("zeroBytes", "expected at most 1 GiB, without data, after the first chunk and within the size of a disk");
    if (cancel && data.length + zeroBytes > 0) throw invalid("cancel", "expected no data");
    const isFirst = offset === 0 && !cancel;
    const view = isFirst ? (await readState(context, "CONSISTENCY_LINEARIZABLE")).view : context.store.view();
    if (!cancel) requireImageNameFree(view, image);
    const { pool, nodeId } = chooseImportTarget(view, requested, context.nodeId);
    const node = findNode(view, nodeId);
    const row = findPoolByName(view, pool);
    // The import would refuse it only after the whole upload.
    if (isFirst && row !== undefined) requireImportNode(node, row);
    if (nodeId === context.nodeId) {
      const { volumes } = context.subsystems;
      if (cancel) await volumes.dropUpload(pool, upload);
      const receivedBytes = cancel ? 0 : await volumes.upload({ pool, name: upload, offset, data, zeroBytes, isForeign: anyContent });
      return { receivedBytes, node: node.name, pool };
    }
    if (view.nodes.get(context.nodeId)?.role !== "voter")
      throw voterRequiredError(view, context.nodeId, "it cannot forward uploads to other nodes");
    const limits = { timeoutMs: timeLeftMs(context), signal: context.signal };
    const request = { upload, image, anyContent, offset, data, zeroBytes, cancel, pool, node: nodeId };
    return await nodeCaller(context.dialer, node)("ImageService", "UploadImage", request, limits);
  },

  async *DownloadImage({ volume: id, image, from, format: wanted, sparse }, context) {
    const format = parseExportFormat(wanted, from);
    // A node may ask before this one has learned that it was assigned a copy.
    const { view } = await readState(context, isWorker(context) ? "CONSISTENCY_LINEARIZABLE" : "CONSISTENCY_STALE");
    const copies = image === "" ? [view.volumes.get(id)] : (groupImageCopies(view).get(image) ?? findImage(view, image));
    const found = copies.flatMap((volume) =>
      volume?.image === undefined || volume.state !== "ready" ? [] : listCopyLocations(view, volume),
    );
    for (const { volume } of found) requireReader(context, view, volume);
    const here = found.find(({ node }) => node.id === context.nodeId);
    if (here !== undefined) {
      const { volume } = here;
      const parts = context.subsystems.volumes.read({ volume, from, format }, context.signal);
      return yield* whileReadable(context, volume, sparse ? collapseZeros(parts) : parts);
    }
    const there = found.find(({ node }) => isResponsive(node));
    // A request for this node's own copy is never forwarded.
    if (image === "") throw notFound("image copy on this node", id);
    if (there === undefined) {
      const hint = "run `roost image list` to see where it is stored";
      throw unavailable("image-unreachable", `no reachable node has a complete copy of image ${image}`, hint);
    }
    if (view.nodes.get(context.nodeId)?.role !== "voter")
      throw voterRequiredError(view, context.nodeId, "it can only serve images that it stores itself");
    using client = context.dialer.connect(there.node.id, there.node.apiAddress);
    const forwarded = { volume: there.volume.id, from, format: wanted, sparse };
    yield* whileReadable(context, there.volume, client.watch("ImageService", "DownloadImage", forwarded, { signal: context.signal }));
  },

  PublishImage: (request, context) =>
    actOnImage(context, request, ({ id, name }, view) => {
      const cloudId = [...view.clouds.values()].find((one) => one.name === request.cloud)?.id;
      if (cloudId === undefined) throw notFound("cloud", request.cloud, "list the clouds with `roost cloud list`");
      return { type: "image.export", name, cloudId, ...(id !== undefined && { ifId: id }) };
    }),

  ...serveActions(IMAGE_ACTIONS, actOnImage),
};

async function* collapseZeros(parts: AsyncIterable<FilePart>): AsyncGenerator<FilePart & { zeroBytes?: number }> {
  const run = { data: new Uint8Array(), totalBytes: 0, zeroBytes: 0 };
  for await (const part of parts) {
    const isZero = part.data.length > 0 && isAllZeros(part.data);
    if (run.zeroBytes > 0 && (!isZero || run.zeroBytes + part.data.length > MAX_ZERO_RUN_BYTES)) {
      yield { ...run };
      run.zeroBytes = 0;
    }
    if (isZero) Object.assign(run, { totalBytes: part.totalBytes, zeroBytes: run.zeroBytes + part.data.length });
    else yield part;
  }
  if (run.zeroBytes > 0) yield run;
}
