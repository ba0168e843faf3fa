// Serves the RPC calls of clients, through the RPC library: gRPC, gRPC-web and Connect, as protobuf
// or JSON, over HTTP/2 and HTTP/1.1. They share the port with the traffic between nodes. This file
// limits the calls and the memory that clients can tie up, and authorizes calls before anything of
// a request is parsed. What the calls do is in the services.

import {
  type ConnectRouter,
  type ContextValues,
  createConnectRouter,
  createContextValues,
  type Interceptor,
} from '@connectrpc/connect';
import type {
  UniversalHandler,
  UniversalServerRequest,
  UniversalServerResponse,
} from '@connectrpc/connect/protocol';
import {
  universalRequestFromNodeRequest,
  universalResponseToNodeResponse,
} from '@connectrpc/connect-node';
import { KommanderError } from '../../base/errors.ts';
import {
  closesBeforeBody,
  type HeldBodies,
  type HttpRequest,
  type HttpResponse,
  hangUp,
  hangUpUnless,
  wholeBody,
} from '../../net/index.ts';
import type { NodeCalls } from '../../ports/calls.ts';
import type { Clock } from '../../ports/clock.ts';
import type { Observer } from '../../ports/observer.ts';
import { Health } from '../generated/grpc/health/v1/health_pb.ts';
import { Node } from '../generated/kommander/v1/client_pb.ts';
import { Raft } from '../generated/kommander/v1/raft_pb.ts';
import { grpcMessage } from '../stream/grpc-framing.ts';
import { callError, reportBug } from './call-errors.ts';
import { type Admit, permittedCalls } from './caller-gate.ts';
import { healthService } from './health-service.ts';
import { nodeService, permittedKey, statusOf } from './node-service.ts';
import { addReflection } from './reflection-service.ts';

export interface CallLimits {
  /** Calls being worked on; a further call ends with RESOURCE_EXHAUSTED. */
  readonly callsMax: number;
  /** The limit for streams (health watches, reflection), which last as long as the client wants. */
  readonly streamsMax: number;
  /** Limit of the total size of the request bodies in memory. */
  readonly bodyBytesHeldMax: number;
  /**
   * Milliseconds in which a client has to send its request, and to take the answer; then the client
   * is disconnected.
   */
  readonly clientMsMax: number;
}

const defaultLimits: CallLimits = {
  callsMax: 1_024,
  streamsMax: 64,
  bodyBytesHeldMax: 67_108_864,
  clientMsMax: 60_000,
};

/**
 * Bytes of a request that carries no data of the application, and of the fields around such data.
 */
const plainRequestBytesMax = 65_536;
/** Milliseconds for which answers may still be sent when the port closes. */
const drainMsMax = 1_000;
/** Longer deadlines than timers can count are refused. */
const deadlineMsMax = 2_147_483_647;

export interface ClientCallsContext {
  readonly calls: NodeCalls;
  readonly clock: Clock;
  readonly observer: Observer;
}

export interface ClientCallsOptions {
  /**
   * Called before anything of a request is parsed, except for health and reflection. Absent: every
   * caller may make every call.
   */
  readonly admit?: Admit;
  readonly limits?: Partial<CallLimits>;
}

export interface ClientCalls {
  /** Answers a request if it is one of these calls; returns whether it is. Never throws. */
  tryHandle(request: HttpRequest, response: HttpResponse): boolean;
  /**
   * Resolves when all calls are answered, or after a second. Streams do not count. If the port
   * closes earlier, clients see a lost connection, after which some libraries repeat a write by
   * themselves.
   */
  whenAnswered(): Promise<void>;
}

interface CallsState {
  readonly context: ClientCallsContext;
  readonly admit: Admit;
  readonly limits: CallLimits;
  readonly bodyBudget: HeldBodies;
  callCount: number;
  streamCount: number;
  /** Called when the last call is over. */
  onIdle: () => void;
}

/** A request on its way through the RPC library. */
interface PendingRequest {
  readonly request: HttpRequest;
  readonly response: HttpResponse;
  readonly handler: UniversalHandler;
}

/** All calls of clients on one port. */
export function clientCalls(
  context: ClientCallsContext,
  options: ClientCallsOptions = {},
): ClientCalls {
  const limits = { ...defaultLimits, ...options.limits };
  const state: CallsState = {
    context,
    admit: options.admit ?? (() => permittedCalls(context.calls)),
    limits,
    // One request always fits.
    bodyBudget: {
      bytesMax: Math.max(limits.bodyBytesHeldMax, dataRequestBytesMax(context)),
      bytes: 0,
    },
    callCount: 0,
    streamCount: 0,
    onIdle: () => {},
  };
  const { handlers } = routerOf(context);
  const byPath = new Map(handlers.map((handler) => [handler.requestPath, handler]));
  return {
    tryHandle(request, response) {
      const [path = ''] = (request.url ?? '').split('?', 1);
      const handler = byPath.get(path);
      if (handler === undefined) return false;
      const answer = handler.method.methodKind === 'unary' ? answerCall : answerStream;
      answer(state, { request, response, handler }).catch((error: unknown) => {
        const fields = { path, message: String(error) };
        context.observer({ level: 'debug', name: 'call-failed', fields });
        hangUp(request);
      });
      return true;
    },
    async whenAnswered() {
      if (state.callCount === 0) return;
      const { promise, resolve } = Promise.withResolvers<void>();
      state.onIdle = resolve;
      const timer = context.clock.setTimer(drainMsMax, resolve);
      await promise;
      timer.cancel();
    },
  };
}

function routerOf(context: ClientCallsContext): ConnectRouter {
  const router = createConnectRouter({
    // A small compressed request could become a large one, and compressing answers costs CPU.
    acceptCompression: [],
    readMaxBytes: dataRequestBytesMax(context),
    maxTimeoutMs: deadlineMsMax,
    // Discard unknown fields: one can take two bytes on the wire, but a hundred times that in
    // memory.
    binaryOptions: { readUnknownFields: false },
    interceptors: [withCallErrors(context.observer)],
  });
  router.service(Node, nodeService);
  router.rpc(Raft.method.status, (_, call) => statusOf(call));
  router.service(Health, healthService(context, [Node.typeName, Raft.typeName]));
  addReflection(router, [Node.file, Raft.file, Health.file]);
  return router;
}

function withCallErrors(observer: Observer): Interceptor {
  return (next) => async (request) => {
    try {
      return await next(request);
    } catch (error) {
      reportBug(observer, new URL(request.url).pathname, error);
      throw callError(error);
    }
  };
}

/** In JSON, application data is base64, which is a third larger. */
function dataRequestBytesMax({ calls }: ClientCallsContext): number {
  return Math.ceil((calls.entryBytesMax * 4) / 3) + plainRequestBytesMax;
}

async function answerCall(state: CallsState, call: PendingRequest): Promise<void> {
  const { request, response, handler } = call;
  const { bodyBudget, limits } = state;
  const timeout = { clock: state.context.clock, timeoutMs: limits.clientMsMax };
  const universalRequest = universalRequestOf(call);
  const responseClosed = closeOf(response);
  state.callCount += 1;
  const body =
    state.callCount > limits.callsMax
      ? Promise.reject<Uint8Array>(tooMany('calls', limits.callsMax))
      : wholeBody(request, { bytesMax: requestBytesMax(state.context, handler), bodyBudget });
  const contextValues = createContextValues();
  const admitted = admittedBody(state, { ...call, contextValues }, body);
  const answering = handler({ ...universalRequest, contextValues, body: admitted });
  // The call counts against the limits until the handler has finished and the response is closed.
  // Either may come first.
  void Promise.allSettled([body, answering, responseClosed]).then(([read]) => {
    state.callCount -= 1;
    if (read.status === 'fulfilled') bodyBudget.bytes -= read.value.byteLength;
    if (state.callCount === 0) state.onIdle();
  });
  hangUpUnless(body, request, timeout);
  const answer = await answering;
  hangUpUnless(responseClosed, request, timeout);
  // A client that writes before it reads would get a reset instead of the answer.
  if (closesBeforeBody(response) && request.listenerCount('data') > 0)
    await Promise.race([responseClosed, new Promise((resolve) => request.once('end', resolve))]);
  await universalResponseToNodeResponse(withPlainMessage(answer), response);
}

async function answerStream(state: CallsState, call: PendingRequest): Promise<void> {
  const { request, response, handler } = call;
  const { streamsMax, clientMsMax } = state.limits;
  const universalRequest = universalRequestOf(call);
  const responseClosed = closeOf(response);
  state.streamCount += 1;
  void responseClosed.then(() => {
    state.streamCount -= 1;
  });
  if (state.streamCount > streamsMax) {
    hangUpUnless(responseClosed, request, { clock: state.context.clock, timeoutMs: clientMsMax });
    universalRequest.body = refusedBody(tooMany('streams', streamsMax));
  }
  const answer = await handler(universalRequest);
  await universalResponseToNodeResponse(withPlainMessage(answer), response);
}

/**
 * The request in the form of the RPC library. The library builds a URL with the host that the
 * client names, which may be invalid: Node's own HTTP/2 leaves out the brackets of an IPv6 address.
 * No call needs the host, so the library gets another. The gate for callers still sees the real
 * one.
 */
function universalRequestOf({ request, response }: PendingRequest): UniversalServerRequest {
  const host = 'kommander';
  const { headers } = request;
  const named = headers.host;
  if ('authority' in request) Object.defineProperty(request, 'authority', { value: host });
  else headers.host = host;
  const universal = universalRequestFromNodeRequest(request, response, undefined, undefined);
  if (named === undefined) delete headers.host;
  else headers.host = named;
  return universal;
}

async function* admittedBody(
  { admit, context }: CallsState,
  { request, handler, contextValues }: PendingRequest & { readonly contextValues: ContextValues },
  whole: Promise<Uint8Array>,
): AsyncGenerator<Uint8Array> {
  let body: Uint8Array;
  try {
    body = await whole;
    if (handler.service !== Health) contextValues.set(permittedKey, await admit(request, body));
  } catch (error) {
    reportBug(context.observer, request.url ?? '', error);
    // An error that is thrown here is answered in the form of the client's protocol.
    throw callError(error);
  }
  yield body;
}

/**
 * The library percent-encodes more of an error's message than gRPC says, and clients such as
 * grpc-js do not decode the surplus. A getter is needed because the trailers are complete only
 * after the body.
 */
function withPlainMessage(answer: UniversalServerResponse): UniversalServerResponse {
  const { trailer } = answer;
  if (trailer === undefined) return answer;
  return {
    ...answer,
    get trailer() {
      const message = trailer.get('grpc-message');
      if (message !== null) trailer.set('grpc-message', grpcMessage(decodeURIComponent(message)));
      return trailer;
    },
  };
}

/** A body that throws `error` when it is read. */
function refusedBody(error: KommanderError): AsyncIterable<Uint8Array> {
  return { [Symbol.asyncIterator]: () => ({ next: () => Promise.reject(callError(error)) }) };
}

function closeOf(response: PendingRequest['response']): Promise<void> {
  return new Promise((resolve) => {
    response.once('close', resolve);
  });
}

function requestBytesMax(context: ClientCallsContext, { method }: UniversalHandler): number {
  const hasData = method === Node.method.propose || method === Node.method.read;
  return hasData ? dataRequestBytesMax(context) : plainRequestBytesMax;
}

function tooMany(what: 'calls' | 'streams', most: number): KommanderError {
  return new KommanderError(
    `more than ${most} ${what} of clients are under way; try again after a pause`,
    {
      code: 'QUEUE_FULL',
      details: { [`${what}Max`]: most },
    },
  );
}
