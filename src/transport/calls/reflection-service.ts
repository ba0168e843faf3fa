// The standard reflection service of gRPC: tells tools which services there are and what their
// messages look like. Our definitions import no others and have no extensions, so that one file
// answers every request.

import {
  create,
  type DescFile,
  fromBinary,
  type MessageInitShape,
  toBinary,
} from '@bufbuild/protobuf';
import { nestedTypes } from '@bufbuild/protobuf/reflect';
import { FileDescriptorProtoSchema } from '@bufbuild/protobuf/wkt';
import { Code, type ConnectRouter } from '@connectrpc/connect';
import { assert } from '../../base/assert.ts';
import {
  ServerReflection,
  type ServerReflectionRequest,
  ServerReflectionRequestSchema,
  ServerReflectionResponseSchema,
} from '../generated/grpc/reflection/v1/reflection_pb.ts';
import {
  ServerReflection as ServerReflectionAlpha,
  ServerReflectionRequestSchema as ServerReflectionRequestAlphaSchema,
  ServerReflectionResponseSchema as ServerReflectionResponseAlphaSchema,
} from '../generated/grpc/reflection/v1alpha/reflection_pb.ts';

type ReflectionResponse = NonNullable<
  MessageInitShape<typeof ServerReflectionResponseSchema>['messageResponse']
>;

/** Everything that can be asked for. */
interface Definitions {
  readonly services: readonly string[];
  /** By path. */
  readonly files: ReadonlyMap<string, Uint8Array>;
  /** Path by the full name of a service, a method, a message or an enum. */
  readonly paths: ReadonlyMap<string, string>;
  readonly messages: ReadonlySet<string>;
}

/**
 * Adds the service, under its present and its former name, to a router whose other services are in
 * `others`.
 */
export function addReflection(router: ConnectRouter, others: readonly DescFile[]): void {
  const definitions = definitionsOf([...others, ServerReflection.file, ServerReflectionAlpha.file]);
  const answerTo = (
    request: ServerReflectionRequest,
  ): MessageInitShape<typeof ServerReflectionResponseSchema> => ({
    validHost: request.host,
    originalRequest: request,
    messageResponse: answerOf(definitions, request.messageRequest),
  });
  router.rpc(ServerReflection.method.serverReflectionInfo, async function* (requests) {
    for await (const request of requests) yield answerTo(request);
  });
  // Both versions have the same bytes.
  router.rpc(ServerReflectionAlpha.method.serverReflectionInfo, async function* (requests) {
    for await (const request of requests) {
      const bytes = toBinary(ServerReflectionRequestAlphaSchema, request);
      const answer = answerTo(fromBinary(ServerReflectionRequestSchema, bytes));
      yield fromBinary(
        ServerReflectionResponseAlphaSchema,
        toBinary(ServerReflectionResponseSchema, create(ServerReflectionResponseSchema, answer)),
      );
    }
  });
}

function definitionsOf(files: readonly DescFile[]): Definitions {
  const encoded = new Map<string, Uint8Array>();
  const paths = new Map<string, string>();
  const messages = new Set<string>();
  const services: string[] = [];
  for (const file of files) {
    assert(file.dependencies.length === 0, 'our definitions import no others');
    const path = file.proto.name;
    encoded.set(path, toBinary(FileDescriptorProtoSchema, file.proto));
    for (const type of nestedTypes(file)) {
      paths.set(type.typeName, path);
      if (type.kind === 'message') messages.add(type.typeName);
      if (type.kind !== 'service') continue;
      services.push(type.typeName);
      for (const { name } of type.methods) paths.set(`${type.typeName}.${name}`, path);
    }
  }
  return { services, files: encoded, paths, messages };
}

function answerOf(
  { services, files, paths, messages }: Definitions,
  request: ServerReflectionRequest['messageRequest'],
): ReflectionResponse {
  switch (request.case) {
    case 'listServices':
      return {
        case: 'listServicesResponse',
        value: { service: services.map((name) => ({ name })) },
      };
    case 'fileByFilename':
      return fileAnswer(files.get(request.value));
    case 'fileContainingSymbol':
      return fileAnswer(files.get(paths.get(request.value) ?? ''));
    case 'allExtensionNumbersOfType':
      if (!messages.has(request.value)) return fileAnswer(undefined);
      return {
        case: 'allExtensionNumbersResponse',
        value: { baseTypeName: request.value, extensionNumber: [] },
      };
    case 'fileContainingExtension':
      return fileAnswer(undefined);
    default:
      return errorAnswer(Code.InvalidArgument, 'the request asks for nothing that is known here');
  }
}

function fileAnswer(file: Uint8Array | undefined): ReflectionResponse {
  if (file === undefined) return errorAnswer(Code.NotFound, 'there is no such definition');
  return { case: 'fileDescriptorResponse', value: { fileDescriptorProto: [file] } };
}

function errorAnswer(errorCode: Code, errorMessage: string): ReflectionResponse {
  return { case: 'errorResponse', value: { errorCode, errorMessage } };
}
