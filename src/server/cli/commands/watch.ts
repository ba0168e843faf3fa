// `kommander watch`: prints the changes of keys as lines of JSON. The client library reconnects and
// continues for it.

import { once } from 'node:events';
import { Readable } from 'node:stream';
import type { Command } from 'commander';
import { assert, must } from '../../../base/assert.ts';
import type { ClientOptions, WatchEvent } from '../../../client/index.ts';
import { usageError } from '../../input/usage-error.ts';
import { type Credentials, send } from '../../remote/http-client.ts';
import { askedUrl, textOf } from '../../remote/requests.ts';
import { type Target, targetOf } from '../../remote/target.ts';
import { endWithReader, jsonLine } from '../../terminal/output.ts';
import { valueField } from '../../watch/events.ts';
import { addClusterCommand } from '../command.ts';
import { keyOf } from './keys.ts';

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
  let rest = countOf(flags);
  // A wrong address or token fails at once, with the advice that other commands give.
  await textOf(target, '/v1/status?limit=1');
  endWithReader();
  const urls = [...new Set([askedUrl(target), ...target.urls])];
  const { createClient } = await import('../../../client/index.ts');
  const client = createClient({ urls, fetch: fetchWith(target.credentials) });
  for await (const event of client.watch({ prefix, from: flags.from, list: flags.list })) {
    if (!process.stdout.write(lineOf(event))) await once(process.stdout, 'drain');
    if ('key' in event) rest -= 1;
    if (rest === 0) return;
  }
}

function countOf({ count }: WatchFlags): number {
  if (count === undefined) return Number.POSITIVE_INFINITY;
  if (/^[1-9]\d*$/.test(count)) return Number(count);
  throw usageError(`--count: "${count}" is not a number of at least 1`, { option: 'count' });
}

/** The global `fetch` takes no certificates. */
function fetchWith(credentials: Credentials): ClientOptions['fetch'] {
  return async (url, init) => {
    const body = init.body instanceof Uint8Array ? init.body : undefined;
    const signal = must(init.signal ?? undefined, 'the client limits every request');
    const reply = await send(url, { method: init.method, body, signal, credentials });
    const headers = { 'content-type': reply.headers['content-type'] ?? '' };
    assert(reply.body instanceof Readable, 'a body is a stream');
    // Cancelling this stream closes the connection even while a read is waiting.
    const stream = Readable.toWeb(reply.body, {
      strategy: { highWaterMark: 1 },
    }) as ReadableStream<Uint8Array>;
    return new Response(stream, { status: reply.status, headers });
  };
}

function lineOf(event: WatchEvent): string {
  const { type, revision } = event;
  const change = 'key' in event && { key: event.key, index: event.index };
  const value = event.type === 'put' && valueField(event.value);
  return jsonLine({ type, ...change, ...value, revision });
}
