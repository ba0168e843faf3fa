// `kommander messages`: lists, retries and removes the failed messages (dead letters) of a service.
// A message is a command that another command has sent.

import type { Command } from 'commander';
import type { FailedMessagesJson } from '../../http/operators/services/failed.ts';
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
      const json = await callRoute<FailedMessagesJson>(targetOf(command), '/v1/messages/failed', {
        body,
      });
      show(command, json, tableOf);
      if (!isJson(command) && mayBeCut(json, body.limit))
        note(command, 'there may be more: raise --limit, or retry or remove these first');
    });

  for (const [name, summary] of [
    ['retry', 'run a failed message or timer again'],
    ['remove', 'delete a failed message or timer'],
  ] as const) {
    const subcommand = addSubcommand(name, summary, ' 3-1mpdw29-7').argument('<ID>');
    subcommand.action(async (service: string, id: string) => {
      const json = await callRoute<{ found: boolean }>(
        targetOf(subcommand),
        `/v1/messages/${name}`,
        {
          body: { service, id },
        },
      );
      show(subcommand, json, () => (json.found ? '' : 'there is no such failed message\n'));
      if (!json.found) process.exitCode = 1;
    });
  }
}

function tableOf({ messages }: FailedMessagesJson): string {
  if (messages.length === 0) return 'no failed messages\n';
  const rows = messages.map(({ id, command, key, from, timer, refusal, input }) => [
    id,
    command,
    key || '-',
    timer === undefined ? `${from.service} ${from.key}` : `timer ${timer}`,
    refusal.details === undefined ? refusal.code : `${refusal.code} ${shortJson(refusal.details)}`,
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
