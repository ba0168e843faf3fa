// Clients open, list, commit and roll back tickets through different nodes, racing each other and
// the deadline. All answers and effects of a ticket must show the same decision.

import { must } from '../../../src/base/assert.ts';
import { isKommanderError } from '../../../src/base/errors.ts';
import type { KommanderNode } from '../../../src/node/shared/api/node.ts';
import type { OpenTicket } from '../../../src/node/shared/api/tickets.ts';
import { type Decision, ticketMsMax } from '../../../src/node/shared/formats/session-entries.ts';
import type { CommittedEntry, StateMachine } from '../../../src/ports/state-machine.ts';
import { oneOf } from '../../../src/testing/simulation/plan/options.ts';
import { timestampWallMs } from '../../../src/time/timestamp.ts';
import type { Answer, Model, ModelClient, ModelProcess, ModelRun } from './support/model.ts';
import {
  callFor,
  checkCommit,
  checkWhole,
  drawWait,
  mayBeForgotten,
  newWrite,
  recording,
  send,
  textOf,
  type Write,
  ways,
} from './support/writes.ts';

const counters = {
  opened: 'a ticket was opened',
  effect: 'the commands of a ticket took effect',
  moved: 'they did so in another partition than the one that opened it',
  repeated: 'a commit got the result of an earlier one',
  committed: 'a rollback came after a commit',
  rolledBack: 'a commit came after a rollback',
  expired: 'a commit came after the deadline',
  split: 'a commit came after a split that had rolled its ticket back',
  forgotten: 'a decision was no longer known',
  listed: 'a list had a ticket that it had to have',
  survived: 'a ticket stayed open through the faults, and was committed at the end',
} as const;
type Counter = keyof typeof counters;

const hourMs = 3_600_000;

interface Ticket {
  readonly name: string;
  readonly write: Write;
  readonly partitionId: number;
  /** On the wall clock. Undefined if the deadline is beyond the end of any run. */
  readonly deadlineMs: number | undefined;
  /**
   * The run's count when the ticket was opened. After a later correction of the time, its age
   * counts instead of its deadline.
   */
  readonly timeCorrectionCount: number;
  readonly mayBeSplit: boolean;
  /** The true time before which the ticket cannot have been decided. */
  openUntilMs: number;
  isRollbackAsked: boolean;
  /** Somebody has seen that it is decided. */
  isDecided: boolean;
  /** The decision that the first TICKET_DECIDED error named. */
  decision: string | undefined;
}

interface Book {
  readonly run: ModelRun<Counter>;
  readonly writes: Write[];
  readonly tickets: Map<Write, Ticket>;
  /** Calls that may have opened a ticket without learning its name. */
  unnamedCount: number;
}

export const model: Model<StateMachine, Counter> = {
  profiles: ['quick', 'snapshots', 'disk', 'pauses', 'moments', 'idle', 'ranges', 'elastic'],
  counters,
  worksWithoutMachines: true,
  cluster: (random) => ({ settings: { sessionMs: oneOf(random, [300, 3_000, 300_000]) } }),
  begin(run) {
    const book: Book = { run, writes: [], tickets: new Map(), unnamedCount: 0 };
    return {
      ...recording(run, book.writes, (write, entry) => checkEffect(book, write, entry)),
      client: (client) => oneOf(client.random, [open, open, decideEarlier, list])(book, client),
      finish: (processes) => finish(book, processes),
    };
  },
};

async function open(book: Book, client: ModelClient): Promise<void> {
  const { run } = book;
  const { random } = client;
  const write = newWrite(book, random);
  const way = oneOf(random, ways);
  // An hour is longer than any run, and shorter than the jump of a wrong clock.
  const ticketMs = oneOf(random, [30, 200, 1_000, hourMs, ticketMsMax]);
  const beganMs = run.nowMs();
  const { timeCorrectionCount } = run;
  const answer = await client.call((process) =>
    send(process.node, write, { way, autoCommit: false, ticketMs, ...drawWait(process) }),
  );
  if (answer.kind !== 'done') {
    if (answer.kind === 'lost' || answer.error.mayHaveCommitted) book.unnamedCount += 1;
    return;
  }
  run.count('opened');
  const { ticket: name, partitionId, timestamp } = answer.value;
  const deadlineMs = ticketMs >= hourMs ? undefined : timestampWallMs(timestamp) + ticketMs;
  const mayBeSplit = way === 'id' && run.settings.hasRanges;
  const ticket: Ticket = {
    name: must(name, 'the write has opened a ticket'),
    write,
    partitionId,
    deadlineMs,
    timeCorrectionCount,
    mayBeSplit,
    openUntilMs: mayBeSplit || deadlineMs !== undefined ? beganMs : Infinity,
    isRollbackAsked: false,
    isDecided: false,
    decision: undefined,
  };
  book.tickets.set(write, ticket);
  const calls = Array.from({ length: random.below(4) }, async () => {
    await run.sleep(oneOf(random, [0, 0, 20, 190]));
    await decide(book, client, ticket);
  });
  await Promise.all(calls);
}

async function decideEarlier(book: Book, client: ModelClient): Promise<void> {
  const recent = [...book.tickets.values()].slice(-oneOf(client.random, [4, 50]));
  if (recent.length > 0) await decide(book, client, oneOf(client.random, recent));
}

async function decide(book: Book, client: ModelClient, ticket: Ticket): Promise<void> {
  const { run } = book;
  const { name, write } = ticket;
  ticket.openUntilMs = Math.min(ticket.openUntilMs, run.nowMs());
  if (client.random.below(3) > 0) {
    const answer = await callFor(run, { client, write }, (process) =>
      process.node.commit(name, drawWait(process)),
    );
    if (answer.kind === 'done' && answer.value.repeated) run.count('repeated');
    checkRefusal(book, ticket, answer);
    return;
  }
  ticket.isRollbackAsked = true;
  const answer = await client.call((process) => process.node.rollback(name, drawWait(process)));
  if (answer.kind === 'done') noteDecided(book, ticket, false);
  checkRefusal(book, ticket, answer);
}

function checkRefusal(book: Book, ticket: Ticket, answer: Answer<unknown>): void {
  const { run } = book;
  const error = answer.kind === 'failed' ? answer.error : undefined;
  if (isKommanderError(error, 'UNKNOWN_TICKET')) {
    run.count('forgotten');
    ticket.isDecided = true;
    check(
      book,
      ticket,
      mayBeForgotten(run, ticket.openUntilMs),
      'A ticket is known while it is open, and for sessionMs after its decision',
    );
  }
  if (!isKommanderError(error, 'TICKET_DECIDED')) return;
  const decision = error.details.decision as Decision;
  run.count(decision);
  ticket.decision ??= decision;
  const causes = {
    committed: ticket.write.callCount > 0,
    rolledBack: ticket.isRollbackAsked,
    expired: ticket.deadlineMs !== undefined,
    split: ticket.mayBeSplit,
  };
  check(
    book,
    ticket,
    causes[decision],
    'A ticket is decided only by a call, its deadline, or a split if it has no key',
  );
  check(book, ticket, ticket.decision === decision, oneDecision);
  noteDecided(book, ticket, decision === 'committed');
}

const oneDecision = 'A ticket has one decision, and takes effect once if that is a commit';

function noteDecided(book: Book, ticket: Ticket, isCommitted: boolean): void {
  ticket.isDecided = true;
  check(book, ticket, ticket.write.effects.length === (isCommitted ? 1 : 0), oneDecision);
}

function checkEffect(book: Book, write: Write, { partitionId, timestamp }: CommittedEntry): void {
  const ticket = book.tickets.get(write);
  // Nobody can have committed an unknown ticket, and `recording` reports that effect.
  if (ticket === undefined) return;
  book.run.count('effect');
  if (partitionId !== ticket.partitionId) book.run.count('moved');
  check(book, ticket, !ticket.isDecided, oneDecision);
  ticket.isDecided = true;
  const isCorrected = ticket.timeCorrectionCount < book.run.timeCorrectionCount;
  const isInTime = isCorrected || timestampWallMs(timestamp) <= (ticket.deadlineMs ?? Infinity);
  check(book, ticket, isInTime, 'A ticket is not committed after its deadline');
}

async function list(book: Book, client: ModelClient): Promise<void> {
  await client.call(({ node, random }) =>
    checkedList(book, node, oneOf(random, node.partitionMap().partitions).partitionId),
  );
}

async function checkedList(
  book: Book,
  node: KommanderNode,
  partitionId: number,
): Promise<readonly OpenTicket[]> {
  const known = [...book.tickets.values()];
  const decided = new Set(known.filter(({ isDecided }) => isDecided));
  const { version } = node.partitionMap();
  const listed = await node.tickets(partitionId, { timeoutMs: 2_000 });
  const names = new Set(listed.map(({ ticket }) => ticket));
  const isSameMap = node.partitionMap().version === version;
  for (const ticket of known) {
    const isListed = names.has(ticket.name);
    if (decided.has(ticket)) check(book, ticket, !isListed, 'A list has no decided ticket');
    if (!isSameMap || ticket.openUntilMs < Infinity) continue;
    const isOwner = node.partitionOf(ticket.write.key) === partitionId;
    if (isOwner) book.run.count('listed');
    check(
      book,
      ticket,
      isListed === isOwner,
      'An open ticket is listed by the owner of its key, and only there',
    );
  }
  return listed;
}

/** Checks that no overdue ticket is open, decides the others, and checks that none is left. */
async function finish(book: Book, processes: readonly ModelProcess[]): Promise<void> {
  const { run } = book;
  const wait = { timeoutMs: 30_000 };
  const dueMs = Math.min(...processes.map(({ clock }) => clock.wallMs()));
  await run.sleep(3 * run.settings.electionMs);
  // A replica that has missed its removal knows no leader, and refuses reads.
  const informed = processes.filter(({ node }) =>
    node.status().partitions.every(({ hasReplica, leader }) => !hasReplica || leader !== undefined),
  );
  const { node } = oneOf(run.random, informed.length > 0 ? informed : processes);
  const byName = new Map([...book.tickets.values()].map((ticket) => [ticket.name, ticket]));
  for (const { partitionId } of node.partitionMap().partitions) {
    for (const { ticket: name, deadline } of await checkedList(book, node, partitionId)) {
      const rule = 'Liveness: its deadline rolls a ticket back';
      run.check(timestampWallMs(deadline) > dueMs, rule, () => `${name} is open`, partitionId);
      const ticket = byName.get(name);
      if (ticket === undefined) book.unnamedCount -= 1;
      run.check(book.unnamedCount >= 0, 'A call opens at most one ticket', () => name, partitionId);
      if (ticket?.openUntilMs !== Infinity) {
        await node.rollback(name, wait);
        continue;
      }
      ticket.openUntilMs = run.nowMs();
      ticket.write.callCount += 1;
      checkCommit(run, ticket.write, await node.commit(name, wait));
      run.count('survived');
    }
    const left = await node.tickets(partitionId, wait);
    run.check(
      left.length === 0,
      'No ticket is open at the end',
      () => JSON.stringify(left),
      partitionId,
    );
  }
  for (const write of book.writes) checkWhole(run, write);
}

function check({ run }: Book, { write, ...ticket }: Ticket, holds: boolean, rule: string): void {
  run.check(holds, rule, () => `${JSON.stringify(ticket)}; ${textOf(write)}`, ticket.partitionId);
}
