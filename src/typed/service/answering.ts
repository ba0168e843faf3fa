// Answers a query from one replica's state, with the code of the partition's version.

import { types } from 'node:util';
import { stampMsFor } from '../../base/log-time.ts';
import { watch } from '../../base/thenables.ts';
import type { Operation } from '../commands/operations.ts';
import { outcomesFrom } from '../commands/recent-outcomes.ts';
import { parsed } from '../commands/schema.ts';
import { checkClientNumbers, jsonCodec } from '../data/json-codec.ts';
import { checkedHealth, type Health } from '../health.ts';
import type { Answer } from '../instance.ts';
import { dataCodec } from '../table/data-codec.ts';
import type { Replica } from './applying.ts';
import { type Backlog, backlogsOf } from './backlogs.ts';
import { changesOf } from './changes.ts';
import { consumersOf } from './consumers.ts';
import { failedRecords } from './deliveries.ts';
import type { FailedTimer } from './failed-timers.ts';
import { type Call, decodeRequest, inputAt } from './formats.ts';
import { importCall } from './imports.ts';
import { withMessages } from './messages/health.ts';
import { outboxCall, outboxOf } from './messages/outbox.ts';
import { pageOf } from './pages.ts';
import { valueAt, valueCall } from './state-values.ts';
import { type SqlRequest, sqlCall } from './tables.ts';
import { type Version, versionAt } from './versions.ts';
import { withWarnings } from './warnings.ts';

type OwnQuery = (replica: Replica, input: unknown, run: (call: Call) => Answer) => unknown;

/** The library's own queries. The names of the application's cannot begin with `_`. */
const ownQueries = new Map<string, OwnQuery>([
  ['_version', ({ store }) => store.header.version],
  ['_page', ({ store }, input) => pageOf(store, input)],
  [
    '_state',
    ({ store }, input, run) => [pageOf(store, input), run((input as { call: Call }).call)],
  ],
  ['_changes', changesOf],
  ['_outcomes', ({ instance }, from) => outcomesFrom(instance.outcomes, Number(from))],
  ['_consumers', ({ store }) => consumersOf(store)],
  ['_failed', ({ store }, input) => failedRecords(store, input)],
  [outboxCall, outboxOf],
  ['_troubles', troublesOf],
  [sqlCall, ({ store }, request) => store.select?.(request as SqlRequest)],
  [importCall, ({ store }) => store.header.imports ?? []],
  [valueCall, ({ store }, key) => valueAt(store, key)],
]);

/** Whether a request would read a service's data past its queries, which only operators may. */
export function isForOperators(bytes: Uint8Array): boolean {
  try {
    const name = decodeRequest(bytes)?.call.name;
    return name === sqlCall || name === valueCall || name === outboxCall;
  } catch {
    // It is a request to a machine of bytes, or else will be refused.
    return false;
  }
}

/** What a node watches in each replica of a service. */
export interface Troubles {
  readonly backlogs: readonly Backlog[];
  readonly failedTimer: FailedTimer | undefined;
  readonly timerCount: number;
  /** When the first timer is due, by the clock of the nodes. */
  readonly dueMs: number | undefined;
  readonly stateBytes: number | undefined;
  readonly health?: Health | undefined;
}

function troublesOf(replica: Replica, given: unknown): Troubles {
  const { store, versions, failedTimers } = replica;
  const nowMs = Number(given) || 0;
  const version = versionAt(versions, store.header.version || versions.newest.number);
  const first = store.timers.first();
  const { definition } = versions.newest.definition.builtIn ? versions.newest : version;
  const context = { timeMs: nowMs };
  const read = (): Health | undefined => definition.health?.(store.state, context);
  const health = definition.health && checkedHealth(() => store.reading(context, read));
  return {
    backlogs: backlogsOf(store, version),
    failedTimer: failedTimers.last,
    timerCount: store.timers.count(),
    dueMs: first && (stampMsFor(store.header, first.dueMs) || first.dueMs),
    stateBytes: store.fileBytes,
    health: withMessages(withWarnings(health, replica), replica, { version, nowMs }),
  };
}

/** Throws what the query throws, or that there is no such query. */
export function answerOf(replica: Replica, bytes: Uint8Array): Uint8Array | Promise<Uint8Array> {
  const version = presentVersion(replica);
  const request = decodeRequest(bytes);
  if (request === undefined) return dataCodec.encode(answerToJson(replica, version, bytes));
  const { call, timeMs } = request;
  const run = (each: Call): Answer => answerTo(replica, each, timeMs);
  const own = ownQueries.get(call.name);
  if (own === undefined) return dataCodec.encode(run(call));
  const encoded = (answer: unknown): Uint8Array => dataCodec.encode([version.number, answer]);
  const answer = own(replica, call.inputs[0], run);
  return types.isPromise(answer) ? answer.then(encoded) : encoded(answer);
}

/** Runs one of the application's queries. Throws what it throws. */
export function answerTo(replica: Replica, call: Call, timeMs: number): Answer {
  const { number, queries } = presentVersion(replica);
  const query = queries.get(call.name);
  if (query === undefined || number < call.firstVersion || number > call.lastVersion)
    return [number];
  const laterMs = Math.max(replica.store.header.timeMs, timeMs);
  return [number, read(replica, query, inputAt(call, number), laterMs)];
}

function presentVersion({ versions, store }: Replica): Version {
  const { version } = store.header;
  return version === 0 ? versions.newest : versionAt(versions, version);
}

/** Typed handles and gRPC clients send `{ name, argument }`, which no schema has checked yet. */
function answerToJson(replica: Replica, { queries }: Version, bytes: Uint8Array): unknown {
  const { name, argument } = (jsonCodec.decode(bytes) ?? {}) as Record<string, unknown>;
  checkClientNumbers(bytes);
  const query = typeof name === 'string' ? queries.get(name) : undefined;
  if (query === undefined) throw new Error(`its queries are ${[...queries.keys()].join(', ')}`);
  const input = parsed(query.options?.input, argument);
  if (!types.isPromise(input))
    return read(replica, query, input.value, replica.store.header.timeMs);
  watch(input, () => {});
  throw new Error('its schema is asynchronous, which only node.service() can wait for');
}

function read({ store }: Replica, query: Operation, input: unknown, timeMs: number): unknown {
  const context = { timeMs };
  return store.reading(context, () => query(store.state, input, context as never));
}
