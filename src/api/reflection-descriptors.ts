/** Fixes the descriptors from protobufjs, which Go's protobuf runtime (and so grpcurl) rejects. A test compares them with buf's. */
import type { PackageDefinition } from "@grpc/proto-loader";
import descriptors, { type IDescriptorProto, type IFileDescriptorProto } from "protobufjs/ext/descriptor/index.js";

const { FileDescriptorProto } = descriptors;

/** Returns a package definition with only the corrected descriptors of the public packages. */
export function buildReflectionPackage(...sources: readonly PackageDefinition[]): PackageDefinition {
  // Every message of a definition refers to the same list of all its files.
  const encoded = new Set(sources.flatMap((source) => Object.values(source).flatMap(listFileDescriptors)));
  const fileDescriptorProtos = [...encoded]
    .map((bytes) => FileDescriptorProto.decode(bytes) as IFileDescriptorProto)
    .filter((file) => file.package?.startsWith("roost.internal.") !== true)
    .map((file) => {
      for (const message of file.messageType ?? []) correctMessage(message, `.${file.package}`);
      return FileDescriptorProto.encode(file).finish();
    });
  return { files: { fileDescriptorProtos } } as unknown as PackageDefinition;
}

function listFileDescriptors({ fileDescriptorProtos }: PackageDefinition[string]): Buffer[] {
  return Array.isArray(fileDescriptorProtos) ? fileDescriptorProtos : [];
}

function correctMessage(message: IDescriptorProto, scope: string): void {
  for (const field of message.field ?? []) {
    const name = field.name ?? "";
    // The entry type of the map `labels` must be called LabelsEntry.
    const entry = message.nestedType?.find((nested) => nested.options?.mapEntry === true && nested.name === field.typeName);
    if (entry !== undefined) {
      entry.name = `${entry.name}Entry`;
      field.typeName = entry.name;
      correctMessage(entry, scope);
    }
    const isNested = entry !== undefined || message.enumType?.some((nested) => nested.name === field.typeName) === true;
    if (field.typeName) field.typeName = `${scope}.${isNested ? `${message.name}.` : ""}${field.typeName}`;
    // An optional field is the only member of a synthetic oneof.
    const oneof = message.oneofDecl?.find((declared) => declared.name === `_${name}`);
    if (oneof !== undefined) {
      oneof.name = `_${toSnakeCase(name)}`;
      Object.assign(field, { proto3Optional: true });
    }
    field.jsonName = name;
    field.name = toSnakeCase(name);
    // protobufjs adds `packed = false` to fields that cannot be packed, and proto/ sets no field options.
    delete field.options;
  }
  // A range excludes its end in a descriptor, but includes it in protobufjs.
  for (const range of message.reservedRange ?? []) range.end = (range.end ?? 0) + 1;
}

function toSnakeCase(name: string): string {
  return name.replaceAll(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);
}
