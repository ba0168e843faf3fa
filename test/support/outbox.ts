// A service whose events are its inputs, with its state in memory or in SQLite, for the tests of
// consumers.

import {
  type ConsumeOptions,
  command,
  type Delivery,
  defineMachine,
  type JournalBounds,
  unchecked,
} from '../../src/index.ts';
import { sqlite } from '../../src/sqlite/index.ts';
import type { EarlierRules } from './earlier-steps.ts';
import { type NodeClusterOptions, nodeCluster } from './node-cluster.ts';

export const stores = ['memory', 'SQLite'] as const;

/** The key of a string is its first character. */
export function outboxOf(store: (typeof stores)[number], journal: JournalBounds) {
  const byKey = { key: (text: string): string => text.slice(0, 1) };
  const kept: { readonly initial: () => object; readonly keyed?: true } =
    store === 'memory'
      ? { initial: () => new Map(), keyed: true }
      : { initial: sqlite({ schema: 'CREATE TABLE t (k TEXT PRIMARY KEY)', keys: { t: 'k' } }) };
  return defineMachine({
    ...kept,
    journal,
    events: { said: unchecked<string>() },
    commands: {
      say: command(byKey, (_state: object, text, { emit }) => emit('said', text)),
      deny: command(byKey, (_state: object, _text, { refuse }) => refuse('NO')),
      later: command(byKey, (_state: object, text, { setTimer }) =>
        setTimer(text, { afterMs: 500 }, 'say', text),
      ),
    },
  });
}

export type Outbox = ReturnType<typeof outboxOf>;

interface OutboxOptions extends NodeClusterOptions {
  readonly store?: (typeof stores)[number];
  readonly journal?: JournalBounds;
  readonly rules?: EarlierRules;
}

export async function outbox({
  store = 'memory',
  journal = {},
  rules,
  ...options
}: OutboxOptions = {}) {
  const machine = outboxOf(store, { keptMs: 0, keptBytes: 0, bytesMax: 4_096, ...journal });
  const settings = { stateMachine: rules?.of(machine) ?? machine, ...options.settings };
  const cluster = nodeCluster({ nodes: 1, ...options, settings });
  await cluster.openAll();
  for (let id = 1; id <= (options.partitions ?? 1); id++) await cluster.leader(id);
  const send = (name: 'say' | 'deny' | 'later', texts: readonly string[]) => {
    const call = cluster.node('a').service(machine)[name];
    return cluster.drive(Promise.all(texts.map((text) => call.attempt(text))));
  };
  return Object.assign(cluster, {
    machine,
    send,
    /** Runs the consumer `mails`. `seen` has each text with its attempt. */
    consume(
      handle: (text: string, attempt: number) => unknown,
      { nodeId = 'a', ...given }: Partial<ConsumeOptions<false>> & { nodeId?: string } = {},
    ) {
      const seen: string[] = [];
      const ending = new AbortController();
      const handler = ({ event, attempt }: Delivery<Outbox>): unknown => {
        seen.push(`${event.data}#${attempt}`);
        return handle(event.data, attempt);
      };
      const all = { consumer: 'mails', signal: ending.signal, ...given } as { consumer: string };
      const ended = cluster.node(nodeId).consume(machine, handler, all);
      const stop = (): Promise<void> => {
        ending.abort();
        return cluster.drive(ended);
      };
      return { seen, ended, stop };
    },
    async findings(nodeId = 'a') {
      const { findings } = await cluster.drive(cluster.node(nodeId).explain());
      return findings.map(({ cause, severity }) => `${cause} ${severity}`);
    },
    lastIndex: () => cluster.node('a').status({ fromPartition: 1 }).partitions[0]?.lastIndex ?? 0,
  });
}

/** `count` texts of one key or of several, each of which counts as 100 bytes in a journal. */
export function texts(count: number, keyOf: (at: number) => string = () => 'a'): string[] {
  return Array.from({ length: count }, (_, at) => `${keyOf(at)}${at}`.padEnd(29, '.'));
}
