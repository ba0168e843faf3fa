// Follows the long jobs of the model `workers` through the log, without the code of the queue:
// which lease holds a job, how often it was lost, and beside which others it may therefore run.

import { must } from '../../../../src/base/assert.ts';
import type { NewJob } from '../../../../src/recipes/queues/add-commands.ts';
import type { Grant, WorkerExchange } from '../../../../src/recipes/queues/exchange.ts';
import type { ModelRun } from '../support/model.ts';

export const ledgerCounters = {
  shared: 'suspects that a lease took beside another one',
  victim: 'attempts that were lost because another job had killed the worker',
} as const;

/** The fields of all commands of the model. */
export type Command = WorkerExchange & {
  kind: string;
  value?: number;
  delayMs?: number;
  jobs?: NewJob[];
  isUnused?: boolean;
  renewalCount?: number;
};

export interface LongJob {
  readonly value: number;
  readonly durationMs: number;
  /** If present, the job kills its worker after this time. */
  readonly killsAfterMs: number | undefined;
  /** The other fields are according to the log. */
  status: 'unknown' | 'waiting' | 'taken' | 'done' | 'failed';
  attempt: number;
  lostCount: number;
  /** The time of the log at which it was taken last. */
  takenAtMs: number;
  lease: Lease | undefined;
  /** The attempts that each other job has cost it, by the value of that job. */
  readonly costs: Record<number, number>;
}

interface Lease {
  turn: number;
  renewalCount: number;
  /** The value of the job that has killed its worker. */
  killer?: number;
}

export interface Ledger {
  readonly run: ModelRun<keyof typeof ledgerCounters>;
  readonly attempts: number;
  readonly jobs: LongJob[];
  readonly byId: Map<unknown, LongJob>;
  readonly leases: Map<number, Lease>;
  /** The time of the log. */
  timeMs: number;
}

export const queueName = 'long';
const suspectLostCount = 2;
/** For so long the first suspect of a lease runs without others. */
const aloneMs = 1_000;

export function noteCommand(ledger: Ledger, command: Command, result: unknown): void {
  const { kind, token } = command;
  const lease = ledger.leases.get(token);
  if (kind === 'lease.renew' && lease !== undefined && result === true) lease.renewalCount += 1;
  const hasExpired = kind === 'lease.expire' && command.renewalCount === lease?.renewalCount;
  if (hasExpired || kind === 'lease.release') endLease(ledger, command);
  if (command.name !== queueName || result === undefined) return;
  if (kind === 'queue.exchange') return noteExchange(ledger, command, result as Grant);
  const alone = command.value === undefined ? [] : [command.value];
  for (const [at, value] of (command.jobs?.map(({ json }) => Number(json)) ?? alone).entries()) {
    const job = must(ledger.jobs[value], 'it was pushed');
    job.status = 'waiting';
    ledger.byId.set([result].flat()[at], job);
  }
}

/** A waiting job that a worker with these jobs and a free place must take. */
export function dueJobOf(
  ledger: Ledger,
  running: readonly LongJob[],
  placeCount: number,
): LongJob | undefined {
  const suspects = running.filter(isSuspect);
  const suspectsMaxOf = ({ attempt, lostCount }: LongJob): number =>
    attempt > Math.ceil(ledger.attempts / 2) ? 1 : placeCount >> (lostCount - suspectLostCount);
  const mayShare = (job: LongJob): boolean =>
    suspects.some(({ takenAtMs }) => ledger.timeMs - takenAtMs >= aloneMs) &&
    [...suspects, { ...job, attempt: job.attempt + 1 }].every(
      (each) => suspects.length < suspectsMaxOf(each),
    );
  return ledger.jobs.find(
    (job) =>
      job.status === 'waiting' && (!isSuspect(job) || suspects.length === 0 || mayShare(job)),
  );
}

export function checkJob({ run }: Ledger, holds: boolean, rule: string, job: LongJob): void {
  run.check(holds, rule, () => JSON.stringify(job));
}

function isSuspect({ lostCount }: LongJob): boolean {
  return lostCount >= suspectLostCount;
}

function noteExchange(ledger: Ledger, asked: WorkerExchange, grant: Grant): void {
  const { jobs, leases, attempts } = ledger;
  const lease = leases.get(grant.token) ?? { turn: -1, renewalCount: 0 };
  leases.set(grant.token, lease);
  if (asked.turn <= lease.turn) return;
  lease.turn = asked.turn;
  const jobOf = (id: number): LongJob => must(ledger.byId.get(id), 'the job was pushed');
  for (const job of asked.done.map(jobOf)) Object.assign(job, { status: 'done', lease: undefined });
  for (const job of asked.unstarted?.map(jobOf) ?? []) restore(job);
  for (const [id, attempt] of JSON.parse(grant.jobs) as [number, number][]) {
    const job = jobOf(id);
    checkJob(ledger, job.status === 'waiting', 'Only a job that waits is handed out', job);
    job.attempt += 1;
    const isCounted = attempt === job.attempt && attempt <= attempts;
    checkJob(ledger, isCounted, 'Waiting for a place costs a job no attempt', job);
    if (isSuspect(job) && jobs.some((other) => other.lease === lease && isSuspect(other)))
      ledger.run.count('shared');
    Object.assign(job, { status: 'taken', lease, takenAtMs: ledger.timeMs });
  }
}

function endLease(ledger: Ledger, { token, isUnused }: Command): void {
  const { run, jobs, leases, attempts } = ledger;
  const lease = leases.get(token);
  if (lease === undefined) return;
  leases.delete(token);
  const held = jobs.filter((job) => job.lease === lease);
  if (isUnused) return held.forEach(restore);
  const { killer } = lease;
  for (const job of held) {
    Object.assign(job, { status: job.attempt < attempts ? 'waiting' : 'failed', lease: undefined });
    job.lostCount += 1;
    if (killer === undefined || killer === job.value) continue;
    run.count('victim');
    const cost = (job.costs[killer] ?? 0) + 1;
    job.costs[killer] = cost;
    const rule = "A job that kills its worker does not use up another job's attempts";
    checkJob(ledger, cost <= Math.max(2, Math.ceil(attempts / 2)), rule, job);
  }
}

function restore(job: LongJob): void {
  Object.assign(job, { status: 'waiting', lease: undefined, attempt: job.attempt - 1 });
}
