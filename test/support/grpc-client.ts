// A client as any program would make it: grpc-js, which knows nothing but the published .proto
// files.

import path from 'node:path';
import * as grpc from '@grpc/grpc-js';
import { loadSync } from '@grpc/proto-loader';

const root = path.dirname(path.dirname(import.meta.dirname));

/** Fields by their names in the .proto. */
export type PlainMessage = Readonly<Record<string, unknown>>;

export interface PlainClient extends Disposable {
  /** @throws grpc.ServiceError */
  call(method: string, request?: PlainMessage, deadlineMs?: number): Promise<PlainMessage>;
  /** Sends all requests of a call in both directions, and collects what comes back. */
  converse(method: string, requests: readonly PlainMessage[]): Promise<readonly PlainMessage[]>;
  /** A call whose answers are a stream. The caller ends it. */
  watch(method: string, request?: PlainMessage): grpc.ClientReadableStream<PlainMessage>;
}

/**
 * @param service full name; `file` defines it, under `proto/`
 * @param credentials default: none, over cleartext
 */
export function plainClient(
  endpoint: string,
  service: string,
  file: string,
  credentials: grpc.ChannelCredentials = grpc.credentials.createInsecure(),
  options: grpc.ClientOptions = {},
): PlainClient {
  const definitions = loadSync(file, {
    ...{ includeDirs: [path.join(root, 'proto')], keepCase: true },
    ...{ longs: Number, enums: String, defaults: true },
  });
  const methods = definitions[service] as grpc.ServiceDefinition;
  const Client = grpc.makeClientConstructor(methods, service);
  const client = new Client(endpoint, credentials, options);
  const definitionOf = (method: string): grpc.MethodDefinition<PlainMessage, PlainMessage> => {
    const definition = methods[method];
    if (definition === undefined) throw new Error(`${service} has no method ${method}`);
    return definition as grpc.MethodDefinition<PlainMessage, PlainMessage>;
  };
  return {
    call(method, request = {}, deadlineMs = 20_000) {
      const { path: to, requestSerialize, responseDeserialize } = definitionOf(method);
      const options = { deadline: Date.now() + deadlineMs };
      return new Promise((resolve, reject) => {
        client.makeUnaryRequest(
          to,
          requestSerialize,
          responseDeserialize,
          request,
          options,
          (error, answer) =>
            answer === undefined ? reject(error ?? new Error('no answer')) : resolve(answer),
        );
      });
    },
    watch(method, request = {}) {
      const { path: to, requestSerialize, responseDeserialize } = definitionOf(method);
      return client.makeServerStreamRequest(to, requestSerialize, responseDeserialize, request);
    },
    async converse(method, requests) {
      const { path: to, requestSerialize, responseDeserialize } = definitionOf(method);
      const stream = client.makeBidiStreamRequest(to, requestSerialize, responseDeserialize);
      for (const request of requests) stream.write(request);
      stream.end();
      return (await stream.toArray()) as PlainMessage[];
    },
    [Symbol.dispose]: () => client.close(),
  };
}

/** What a failed call told. */
export async function callFailure(call: Promise<unknown>): Promise<{
  readonly status: string | undefined;
  readonly message: string;
  /** The trailers whose names begin with `kommander-`, without that. */
  readonly facts: Readonly<Record<string, string>>;
}> {
  try {
    await call;
  } catch (thrown) {
    const { code, details, metadata } = thrown as grpc.ServiceError;
    const facts = Object.entries(metadata?.getMap() ?? {})
      .filter(([name]) => name.startsWith('kommander-'))
      .map(([name, value]) => [name.slice('kommander-'.length), String(value)]);
    const told = Object.fromEntries(facts) as Record<string, string>;
    return { status: grpc.status[code], message: details, facts: told };
  }
  throw new Error('the call succeeded');
}

/**
 * Calls again while the answer says that nothing was done and that it may work later: on a busy
 * machine leaders change.
 */
export async function callUntilTaken(
  client: PlainClient,
  method: string,
  request: PlainMessage,
): Promise<PlainMessage> {
  for (let attempt = 0; attempt < 50; attempt++) {
    const call = client.call(method, request);
    const [outcome] = await Promise.allSettled([call]);
    if (outcome.status === 'fulfilled') return outcome.value;
    const { facts } = await callFailure(call);
    if (facts.retryable !== 'true' || facts['may-have-committed'] !== 'false') return call;
  }
  throw new Error('nobody takes the call');
}
