// `kommander messages`: lists, retries and removes the failed messages (dead letters) of a service.
// A message is a command that another command has sent.

import type { Command } from 'commander';
import { invalidArgument, isKommanderError } from '../../base/errors.ts';
import type {
  FailedMessagesJson,
  RetriedTimersJson,
} from '../../http/operators/services/failed.ts';
import { countIn } from '../arguments.ts';
import { addClusterCommand, addCommand } from '../command.ts';
import { callRoute } from '../remote/requests.ts';
import { targetOf } from '../remote/target.ts';
import { isJson, note, show } from '../terminal/output.ts';
import { cutToFit, tableText } from '../terminal/table.ts';

export function addMessageCommands(program: Command): void {
  const group = addClusterCommand(program, {
    name: 'messages',
    summary: 'manage failed messages and timers (dead letters)',
    examples: { 'See what has failed': 'kommander messages list wallet' },
  });
  const addSubcommand = (name: string, summary: string, exampleArguments = ''): Command =>
    addCommand(group, {
      name,
      summary,
      examples: { 'In the service wallet': `kommander messages ${name} wallet${exampleArguments}` },
    }).argument('<SERVICE>', 'the service in which they have failed');

  addSubcommand('list', 'print failed messages and timers')
    .option('--limit <N>', 'how many, up to 1000', '100')
    .action(async (service: string, flags: { readonly limit: string }, command: Command) => {
      const body = { service, limit: countIn('--limit', flags.limit, 1) };
      const json = await post<FailedMessagesJson>(command, 'failed', body);
      show(command, json, tableOf);
      if (!isJson(command) && mayBeCut(json, body.limit))
        note(command, 'there may be more: raise --limit, or retry or remove these first');
    });

  addSubcommand('retry', 'run failed messages or timers again', ' --all')
    .argument('[ID]')
    .option('--all', 'all of them, once each; timers in the order in which they were due')
    .action(
      async (
        service: string,
        id: string | undefined,
        flags: { readonly all?: true },
        command: Command,
      ) => {
        if ((id === undefined) === (flags.all === undefined))
          throw invalidArgument('ID', 'give either an ID or --all');
        await (id === undefined ? retryAll(command, service) : settle(command, { service, id }));
      },
    );
  addSubcommand('remove', 'delete a failed message or timer', ' 3-1mpdw29-7')
    .argument('<ID>')
    .action((service: string, id: string, _flags: object, command: Command) =>
      settle(command, { service, id }),
    );
}

function post<Json>(command: Command, route: string, body: object) {
  return callRoute<Json>(targetOf(command), `/v1/messages/${route}`, { body });
}

async function settle(command: Command, body: object): Promise<void> {
  const json = await post<{ found: boolean }>(command, command.name(), body);
  show(command, json, () => (json.found ? '' : 'there is no such failed message\n'));
  if (!json.found) process.exitCode = 1;
}

async function retryAll(command: Command, service: string): Promise<void> {
  const json = { retried: 0, refused: 0 };
  let step: RetriedTimersJson | undefined;
  do {
    step = await post<RetriedTimersJson>(command, 'retry-timers', { service, after: step?.next });
    json.retried += step.count ?? 0;
  } while (step.next !== undefined);
  for await (const { id, timer } of failedUntil(command, service, step.timeMs)) {
    if (timer !== undefined && step.count !== undefined) continue;
    try {
      if ((await post<{ found: boolean }>(command, 'retry', { service, id })).found)
        json.retried += 1;
    } catch (error) {
      if (!isKommanderError(error, 'INVALID_ARGUMENT')) throw error;
      note(command, `${id}: ${error.message}`);
      json.refused += 1;
      process.exitCode = 1;
    }
  }
  show(command, json, () => `retried ${json.retried}; what fails again returns to the list\n`);
}

/** Leaves out later failures, or the retries of a broken command would never end. */
async function* failedUntil(
  command: Command,
  service: string,
  startMs: number,
): AsyncIterable<FailedMessagesJson['messages'][number]> {
  const seen = new Set<string>();
  for (let untilMs: number | undefined; ;) {
    const { messages } = await post<FailedMessagesJson>(command, 'failed', {
      service,
      limit: 1_000,
    });
    // The clock of a partition's leader may be ahead.
    const endMs: number =
      untilMs ?? Math.max(startMs, ...messages.map(({ failedAtMs }) => failedAtMs));
    untilMs = endMs;
    const due = messages.filter(({ id, failedAtMs }) => !seen.has(id) && failedAtMs <= endMs);
    if (due.length === 0) return;
    for (const { id } of due) seen.add(id);
    yield* due;
  }
}

function tableOf({ messages }: FailedMessagesJson): string {
  if (messages.length === 0) return 'no failed messages\n';
  const rows = messages.map(({ id, command, key, from, timer, refusal, error, input }) => [
    id,
    command,
    key || '-',
    timer === undefined ? `${from.service} ${from.key}` : `timer ${timer}`,
    (error ?? refusal.details) === undefined
      ? refusal.code
      : `${refusal.code} ${shortJson(error ?? refusal.details)}`,
    shortJson(input),
  ]);
  return tableText(['id', 'command', 'key', 'from', 'failure', 'input'], rows);
}

/** A partition lists 1 MiB of stored text, where escapes make inputs up to 4 times as long. */
function mayBeCut({ messages }: FailedMessagesJson, limit: number): boolean {
  return messages.length === limit || JSON.stringify(messages).length > 2 ** 17;
}

function shortJson(value: unknown): string {
  return cutToFit(JSON.stringify(value) ?? '-', 72);
}
