// The routes of locks, elections, sequences, queues and schedules, for programs that have nothing
// but HTTP. The contract is docs/reference/http-recipes.md.

import { errorText } from '../base/error-text.ts';
import { invalidArgument, isKommanderError } from '../base/errors.ts';
import { keyValueLimits } from '../client/protocol/limits.ts';
import { waitMsMax } from '../http/limits.ts';
import { whileWaiting } from '../http/waits.ts';
import { jsonOf, type RouteTable } from '../net/index.ts';
import { type LeaseId, leaseLost, release, renew } from '../recipes/leases/table.ts';
import { type ElectedLeader, electionOf, nextLeader } from '../recipes/locks/election.ts';
import { lockOf } from '../recipes/locks/lock.ts';
import type { Operation } from '../recipes/operation.ts';
import { add } from '../recipes/queues/add-commands.ts';
import * as control from '../recipes/queues/control.ts';
import * as queue from '../recipes/queues/operations.ts';
import { queueOf } from '../recipes/queues/queue.ts';
import type { JobState } from '../recipes/queues/types.ts';
import { reserve, sequenceOf } from '../recipes/sequence.ts';
import { acquireLock, takeJob } from './leases.ts';
import { listing, showOverview } from './lists.ts';
import { checkNumbers } from './numbers.ts';
import type { RecipeRoute } from './request.ts';
import { numberIn, querying, type RecipeRequest, required, write, writing } from './request.ts';
import { removeSchedule, showSchedule } from './schedules.ts';

const leaseNames = ['lease-ms', 'wait-ms'];

// A retried renewal must really renew, so the idempotency key (`once`) is dropped.
const renewing = writing(['token'], (request) => onLease({ ...request, once: {} }, renew, {}));
const releasing = writing(['token'], async (request) => {
  await write(request, release, leaseIn(request), request.once);
  return {};
});

export const recipeRoutes: RouteTable<RecipeRoute> = {
  'GET /v1/recipes': showOverview,

  'GET /v1/locks': listing('locks'),
  'POST /v1/locks/{name}/acquire': writing([...leaseNames, 'owner'], (request) =>
    acquireLock(request, 'owner'),
  ),
  'POST /v1/locks/{name}/renew': renewing,
  'POST /v1/locks/{name}/release': releasing,
  'GET /v1/locks/{name}/holder': querying([], async ({ recipes, name, read }) => {
    const holder = await lockOf(recipes, name).holder(read);
    return { token: holder?.token ?? 0, owner: holder?.nodeId };
  }),

  'POST /v1/elections/{name}/campaign': writing([...leaseNames, 'value'], (request) => {
    required('value', request.parameters.value);
    return acquireLock(request, 'value');
  }),
  'POST /v1/elections/{name}/renew': renewing,
  'POST /v1/elections/{name}/release': releasing,
  'GET /v1/elections/{name}/leader': querying(['after', 'wait-ms'], async (request) => {
    const leader = await observedLeader(request);
    return { token: leader?.token ?? 0, value: leader?.value };
  }),

  'POST /v1/sequences/{name}/next': writing(['count'], async (request) => {
    const count = numberIn(request, 'count', { min: 1 }) ?? 1;
    return { number: await write(request, reserve, { name: request.name, count }, request.once) };
  }),
  'GET /v1/sequences/{name}/last': querying([], async ({ recipes, name, read }) => ({
    number: await sequenceOf(recipes, name).last(read),
  })),

  'GET /v1/queues': listing('queues'),
  'POST /v1/queues/{name}/push': writing(['delay-ms', 'unique-id', 'attempts', 'backoff-ms'], push),
  'POST /v1/queues/{name}/take': writing([...leaseNames, 'owner'], takeJob),
  'POST /v1/queues/{name}/renew': renewing,
  'POST /v1/queues/{name}/release': releasing,
  'POST /v1/queues/{name}/done': writing(['token'], (request) =>
    onLease(request, queue.finish, {}),
  ),
  'POST /v1/queues/{name}/fail': writing(['token'], async (request) => {
    const body = await request.context.readBody(keyValueLimits.valueBytesMax);
    return await onLease(request, queue.fail, { error: errorText(Buffer.from(body).toString()) });
  }),
  'GET /v1/queues/{name}/size': querying([], ({ recipes, name, read }) =>
    queueOf(recipes, name).counts(read),
  ),
  'GET /v1/queues/{name}/failed': querying(['offset', 'limit'], async (request) => {
    const offset = numberIn(request, 'offset') ?? 0;
    const limit = numberIn(request, 'limit', { min: 1, max: 1_000 }) ?? 100;
    const { recipes, name, read } = request;
    return { jobs: await queueOf(recipes, name).failed({ ...read, offset, limit }) };
  }),
  'POST /v1/queues/{name}/retry': writing(['id'], (request) => onJob(request, queue.retryFailed)),
  'POST /v1/queues/{name}/remove': writing(['id'], (request) => onJob(request, queue.removeFailed)),
  'GET /v1/queues/{name}/jobs': querying(['state', 'offset', 'limit'], async (request) => {
    const offset = numberIn(request, 'offset') ?? 0;
    const limit = numberIn(request, 'limit') ?? 100;
    const { recipes, name, read, parameters } = request;
    const state = required('state', parameters.state) as JobState;
    return { jobs: await queueOf(recipes, name).jobs(state, { ...read, offset, limit }) };
  }),
  'GET /v1/queues/{name}/job': querying(['id', 'unique-id'], async (request) => {
    const { recipes, name, read, parameters } = request;
    const [id, uniqueId] = [numberIn(request, 'id'), parameters['unique-id']];
    if (id !== undefined && uniqueId !== undefined)
      throw invalidArgument('id', 'give "id" or "unique-id", not both');
    return { job: await queueOf(recipes, name).find(required('id', id ?? uniqueId), read) };
  }),
  'POST /v1/queues/{name}/cancel': writing(['id'], (request) => onJob(request, control.cancel)),
  'POST /v1/queues/{name}/promote': writing(['id'], (request) => onJob(request, control.promote)),
  'POST /v1/queues/{name}/pause': pausing(true),
  'POST /v1/queues/{name}/resume': pausing(false),
  'POST /v1/queues/{name}/drain': writing([], drain),

  'GET /v1/schedules': listing('schedules'),
  'GET /v1/schedules/{name}': querying([], showSchedule),
  'DELETE /v1/schedules/{name}': writing([], removeSchedule),
};

function leaseIn(request: RecipeRequest): LeaseId {
  return { name: request.name, token: required('token', numberIn(request, 'token')) };
}

/** @throws LEASE_LOST */
async function onLease<Fields>(
  request: RecipeRequest,
  command: Operation<LeaseId & Fields, boolean>,
  fields: Fields,
): Promise<object> {
  const lease = leaseIn(request);
  if (await write(request, command, { ...lease, ...fields }, request.once)) return {};
  throw leaseLost(lease.token, 'it has expired or was released, or is not of this name');
}

function pausing(isPaused: boolean): RecipeRoute {
  return writing([], async (request) => ({
    changed: await write(request, control.pause, { name: request.name, isPaused }, request.once),
  }));
}

/**
 * Only the first write carries the idempotency key. A retry gets its cached result, with the same
 * `throughId`, and so does not drain the jobs that were pushed since.
 */
async function drain(request: RecipeRequest): Promise<object> {
  const { name, once } = request;
  const step = (fields: { throughId?: number }) =>
    write(request, control.drain, { name, ...fields }, fields.throughId === undefined ? once : {});
  return { count: await control.drainWhole(step) };
}

async function onJob(
  request: RecipeRequest,
  command: Operation<{ name: string; id: number }, boolean>,
): Promise<object> {
  const job = { name: request.name, id: required('id', numberIn(request, 'id')) };
  return { found: await write(request, command, job, request.once) };
}

/** With `after`, waits while the leader has that token. */
async function observedLeader(request: RecipeRequest): Promise<ElectedLeader | undefined> {
  const { service, context, recipes, name, read } = request;
  const token = numberIn(request, 'after');
  const timeoutMs = numberIn(request, 'wait-ms', { min: 1, max: waitMsMax });
  if (timeoutMs !== undefined) required('after', token);
  const present = (): Promise<ElectedLeader | undefined> => electionOf(recipes, name).leader(read);
  const first = await present();
  if ((first?.token ?? 0) !== token) return first;
  const waitOptions = { timeoutMs: timeoutMs ?? 30_000, signal: context.signal };
  const leader = await whileWaiting(service, context, () =>
    nextLeader(recipes, { name, token }, waitOptions),
  ).catch((error: unknown) => {
    if (!isKommanderError(error, 'WAIT_TIMEOUT')) throw error;
    return present();
  });
  (await context.authorize()).check('read', { key: name });
  return leader;
}

async function push(request: RecipeRequest): Promise<object> {
  const { name, parameters, context, once } = request;
  const settings = {
    delayMs: numberIn(request, 'delay-ms'),
    uniqueId: parameters['unique-id'],
    attempts: numberIn(request, 'attempts'),
    backoffMs: numberIn(request, 'backoff-ms'),
  };
  const body = await context.readBody(keyValueLimits.valueBytesMax, 'job');
  const value = jsonOf(body);
  if (value === undefined) throw invalidArgument('body', 'the body must be the JSON of the job');
  checkNumbers(body);
  return { id: await write(request, add, { name, value, ...settings }, once) };
}
