// Locks, elections, sequences and queues of a client. They are the code of `src/recipes`, whose
// commands and queries go to a node here, in batches with all other calls.

import { isKommanderError, KommanderError } from '../base/errors.ts';
import { printToConsole } from '../base/standard-error.ts';
import { newContext } from '../recipes/calls/context.ts';
import { longPollingLink, type RemoteLink } from '../recipes/calls/long-polls.ts';
import { waitedMsOf } from '../recipes/calls/start-time.ts';
import { isUrgent } from '../recipes/calls/urgent-commands.ts';
import { jsonTextOf, type OperationCall } from '../recipes/operation.ts';
import { type SharedRecipes, sharedRecipes } from '../recipes/shared.ts';
import {
  type Listed,
  type ListMethods,
  listMethods,
  type Page,
  type PageRequest,
} from '../recipes/watching/lists.ts';
import type { CallOptions, Client } from './api.ts';
import { whenAdmitted } from './core/admission.ts';
import { aText, callRules, checkOptions, getRules, writeRules } from './core/arguments.ts';
import type { Request } from './core/attempts.ts';
import { callServers } from './core/call-attempts.ts';
import { tokenThrew } from './core/credentials.ts';
import { recipesKey } from './core/key-leaders.ts';
import { stopwatch, webClock } from './core/runtime.ts';
import { inSession, type Writer } from './core/sessions.ts';
import { Waits } from './core/waits.ts';
import { type Fields, fieldsIn } from './protocol/answers.ts';
import { batchLimits, type RecipeOperation } from './protocol/batch.ts';

/** A node holds a query for this share of `attemptMs`, so that its answer comes in time. */
const longPollShare = 2 / 3;
/** Milliseconds for which a node holds a query, at most. */
const longPollMsMax = 4_000;
/** These commands are idempotent, so they need no session for deduplication. */
const idempotentKinds: ReadonlySet<string> = new Set(['lease.renew', 'lease.release']);

const upgradeCodes: ReadonlySet<string> = new Set(['UPGRADE_NEEDED', 'MACHINE_VERSION']);
const outageCodes: ReadonlySet<string> = new Set(['TRANSPORT_FAILED', 'REPLICA_STOPPED']);

type RecipeCallOptions = Omit<RecipeOperation, 'op' | 'call'>;

export function recipesOf(
  writer: Writer,
  ownerId: string,
): SharedRecipes & ListMethods & Pick<Client, 'close'> {
  const closing = new AbortController();
  const context = newContext(longPollingLink(linkOf(writer, ownerId)), closing.signal);
  const closed = { code: 'NODE_CLOSED', mayHaveCommitted: false } as const;
  return {
    ...sharedRecipes(context),
    ...listMethods((list, request, options) => readPage(writer, list, request, options)),
    async close() {
      await Promise.all([...context.stopCallbacks].map((stop) => stop()));
      closing.abort(new KommanderError('the client is closed', closed));
    },
  };
}

function linkOf(writer: Writer, ownerId: string): RemoteLink {
  const waits = new Waits(writer);
  async function send(request: Request<RecipeResponse>, limits: CallOptions): Promise<unknown> {
    const { result, leader } = await callServers(writer, request, limits).catch(rethrowForRecipes);
    const { keyLeaders } = writer.servers;
    if (keyLeaders) keyLeaders.recipesLeader = leader;
    return result;
  }

  return {
    ownerId,
    clock: webClock,
    async write(call, options = {}) {
      checkOptions(options, writeRules);
      const json = jsonTextOf(call);
      // Nobody asks whether a failed renewal has taken effect, so it fails over like a read.
      const isWrite = call.kind !== 'lease.renew';
      const write = (callOptions: RecipeCallOptions, limits: CallOptions): Promise<unknown> =>
        send({ ...requestOf(json, callOptions), isWrite }, limits);
      // A renewal or release bypasses admission control, so that a burst of calls cannot delay it.
      // Its time-out is the lease's length, capped here so that an exiting program does not wait
      // that long.
      const timeoutMs = Math.min(options.timeoutMs ?? Infinity, writer.timeoutMs);
      if (idempotentKinds.has(call.kind)) return await write({}, { ...options, timeoutMs });
      const { idempotencyKey } = options;
      const [waitedMs, elapsedMs] = [Math.ceil(waitedMsOf(webClock, options)), stopwatch()];
      const keyAgeMs = (): number => waitedMs + elapsedMs();
      const lane = isUrgent(call) ? 'urgent' : 'recipes';
      return await whenAdmitted(writer, lane, { ...options, keyAgeMs }, (limits) =>
        idempotencyKey === undefined
          ? inSession(writer, (key, sequence) => write({ idempotencyKey: key, sequence }, limits))
          : write({ idempotencyKey }, limits),
      );
    },
    async query(call, options = {}) {
      checkOptions(options, getRules);
      const { consistency, maxStalenessMs } = options;
      const request = requestOf(jsonTextOf(call), { consistency, maxStalenessMs });
      return await whenAdmitted(writer, 'reads', options, (limits) => send(request, limits));
    },
    awaitChange(call, unlike, signal) {
      return waits.run(signal, (mayBeHeld) => {
        const waitMs = mayBeHeld
          ? Math.ceil(Math.min(longPollMsMax, longPollShare * writer.attemptMs))
          : 1;
        return send({ ...requestOf(jsonTextOf(call), { unlike, waitMs }), waitMs }, { signal });
      });
    },
    // Which errors a waiting call retries: an outage, so that a worker survives a restart of all
    // nodes, but not a needed upgrade, which takes an operator.
    isTransient: ({ code, retryable }) =>
      retryable ? !upgradeCodes.has(code) : outageCodes.has(code),
    warn: (message) => printToConsole('warn', message),
  };
}

/** The routes of lists serve read-only tokens too, unlike the calls of a link. */
async function readPage<List extends keyof Listed>(
  writer: Writer,
  list: List,
  { prefix, after }: PageRequest,
  options: CallOptions,
): Promise<Page<Listed[List]>> {
  checkOptions(options, { ...callRules, prefix: aText });
  const request: Request<Fields> = {
    method: 'GET',
    key: recipesKey,
    path: () => `/v1/${list}?prefix=${inQuery(prefix)}&after=${inQuery(after)}`,
    async take(reply) {
      const fields = fieldsIn(await reply.text());
      return Array.isArray(fields[list]) ? fields : undefined;
    },
  };
  const page = await whenAdmitted(writer, 'reads', options, (limits) =>
    callServers(writer, request, limits),
  );
  // JSON has null where a node's lists have undefined.
  const entries = (page[list] as object[]).map((entry) =>
    Object.fromEntries(Object.entries(entry).map(([field, value]) => [field, value ?? undefined])),
  );
  const next = typeof page.next === 'string' ? page.next : undefined;
  return { entries: entries as object[] as Listed[List][], next };
}

function inQuery(text: string): string {
  return encodeURIComponent(text.toWellFormed());
}

function rethrowForRecipes(cause: unknown): never {
  // Wrap a foreign error, which would be unhandled in a background renewal and end the process.
  if (!isKommanderError(cause)) throw tokenThrew(cause);
  // To the recipes, NODE_CLOSED would mean that they themselves were closed.
  if (cause.code !== 'NODE_CLOSED') throw cause;
  throw new KommanderError(cause.message, { code: 'SERVER_CLOSING', cause });
}

interface RecipeResponse {
  readonly result: unknown;
  readonly leader: string | undefined;
}

/** @param json of the call, so that all attempts send the same whatever the caller changes */
function requestOf(json: string, callOptions: RecipeCallOptions): Request<RecipeResponse> {
  const operation = (ageMs: number): RecipeOperation => ({
    op: 'recipe',
    call: JSON.parse(json) as OperationCall,
    ...callOptions,
    ageMs: callOptions.idempotencyKey === undefined ? undefined : ageMs,
  });
  const isSmall =
    3 * (json.length + (callOptions.unlike?.length ?? 0)) <= batchLimits.valueBytesMax;
  return {
    method: 'POST',
    key: recipesKey,
    path: (ageMs) =>
      `/v1/recipes${ageMs > 0 && callOptions.idempotencyKey ? `?age-ms=${ageMs}` : ''}`,
    headers: () => ({ 'content-type': 'application/json' }),
    body: `{"call":${json},${JSON.stringify({ op: 'recipe', ...callOptions }).slice(1)}`,
    take: async (reply) => outcomeIn(fieldsIn(await reply.text())),
    operation: isSmall ? operation : undefined,
    takeOutcome: outcomeIn,
  };
}

/** Undefined if the fields are not those of a node. */
function outcomeIn({ result, leader }: Fields): RecipeResponse | undefined {
  if (typeof leader !== 'string' && leader !== null) return undefined;
  return { result, leader: leader ?? undefined };
}
