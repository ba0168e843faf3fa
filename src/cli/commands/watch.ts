// `kommander watch`: prints the changes of keys as lines of JSON. The client library reconnects and
// resumes the watch after a failure.

import { once } from 'node:events';
import type { Command } from 'commander';
import { usageError } from '../../base/usage-error.ts';
import type { WatchEvent } from '../../client/with-recipes.ts';
import { valueField } from '../../server/keys/watch/events.ts';
import { addClusterCommand } from '../command.ts';
import { clientOf } from '../remote/client.ts';
import { type Target, targetOf } from '../remote/target.ts';
import { exitOnClosedPipe, jsonLine } from '../terminal/output.ts';
import { keyOf } from './key-arguments.ts';

interface WatchFlags {
  readonly from?: string;
  readonly list?: true;
  readonly count?: string;
  readonly encoded?: true;
}

export function addWatchCommand(program: Command): void {
  addClusterCommand(program, {
    name: 'watch',
    summary: 'print the changes of keys',
    description: 'Print the changes of the keys that begin with PREFIX, as lines of JSON.',
    examples: {
      'The present keys, and then every change': 'kommander watch users/ --list',
      'Wait for one change': 'kommander watch jobs/ --count 1',
    },
  })
    .argument('[PREFIX]')
    .option('--from <REVISION>', 'continue after this revision (0: from the first write)')
    .option('--list', 'begin with the present keys whenever there is no revision to continue from')
    .option('--count <N>', 'end after this many puts and deletes')
    .option('--encoded', 'PREFIX is URL-encoded')
    .action((given: string | undefined, flags: WatchFlags, command: Command) =>
      printChanges(targetOf(command), keyOf(given ?? '', flags), flags),
    );
}

async function printChanges(target: Target, prefix: string, flags: WatchFlags): Promise<void> {
  let remainingCount = countOf(flags);
  const client = await clientOf(target);
  exitOnClosedPipe();
  for await (const event of client.watch({ prefix, from: flags.from, list: flags.list })) {
    if (!process.stdout.write(lineOf(event))) await once(process.stdout, 'drain');
    if ('key' in event) remainingCount -= 1;
    if (remainingCount === 0) return;
  }
}

function countOf({ count }: WatchFlags): number {
  if (count === undefined) return Number.POSITIVE_INFINITY;
  if (/^[1-9]\d*$/.test(count)) return Number(count);
  throw usageError(`--count: "${count}" is not a number of at least 1`, { option: 'count' });
}

function lineOf(event: WatchEvent): string {
  const { type, revision } = event;
  const change = 'key' in event && { key: event.key, index: event.index };
  const value = event.type === 'put' && valueField(event.value);
  const expired = event.type === 'delete' ? event.expired : undefined;
  return jsonLine({ type, ...change, ...value, expired, revision });
}
