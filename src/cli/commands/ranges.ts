// Client commands for many keys at once: transaction, export, import, and the delete of a range.
// They go through the client library, so each write takes effect once, also when a node fails.

import { once } from 'node:events';
import type { Command } from 'commander';
import { KommanderError } from '../../base/errors.ts';
import { messageOf } from '../../base/thrown.ts';
import { usageError } from '../../base/usage-error.ts';
import { decodeTextFile } from '../../base/written-text.ts';
import { unboundedDelete } from '../../client/protocol/paths.ts';
import type { Imported, Transaction } from '../../client/with-recipes.ts';
import { transactionBytesMax } from '../../server/keys/routes/limits.ts';
import { valueField } from '../../server/keys/watch/events.ts';
import { addClusterCommand } from '../command.ts';
import { openInput } from '../input-file.ts';
import { clientOf } from '../remote/client.ts';
import { targetOf } from '../remote/target.ts';
import { exitOnClosedPipe, jsonLine, print, setStatusLine, show } from '../terminal/output.ts';
import { withProgress } from '../terminal/progress.ts';
import {
  addBoundOptions,
  addConsistencyOptions,
  type BoundFlags,
  boundsOf,
  type ConsistencyFlags,
  freshnessOf,
  standardInput,
} from './key-arguments.ts';

export interface DeleteRangeFlags extends BoundFlags {
  readonly prefix?: string;
  readonly all?: true;
}

/** Characters that an export gathers for one write to its output. */
const outputChars = 65_536;

export function addRangeCommands(program: Command): void {
  addClusterCommand(program, {
    name: 'transaction',
    summary: 'read and write several keys, all or nothing',
    description:
      'Run a transaction and print its result; without JSON it is read from standard input. The exit code is 1 if a condition is false.',
    examples: {
      'Delete a key if it has this value': `kommander transaction '{"conditions":[{"key":"k","value":"v"}],"success":[{"op":"delete","key":"k"}]}'`,
      'From a file': 'kommander transaction < transfer.json',
    },
  })
    .argument('[JSON]')
    .option('--idempotency-key <KEY>', 'a second run with this key prints the first result')
    .action(transact);

  const exporting = addClusterCommand(program, {
    name: 'export',
    summary: 'print keys and their values as lines of JSON',
    description:
      'Print the keys that begin with PREFIX, with their values and expiry times, as lines of JSON. Keys of leases are left out.',
    examples: {
      'Save all keys': 'kommander export > keys.jsonl',
      'Copy keys to another cluster': 'kommander export users/ | kommander import --url b:7101',
    },
  })
    .argument('[PREFIX]')
    .option('--encoded', 'PREFIX and the bounds are URL-encoded')
    .action(exportKeys);
  addConsistencyOptions(addBoundOptions(exporting));

  addClusterCommand(program, {
    name: 'import',
    summary: 'write the keys of an export',
    description:
      'Write the keys in FILE, or in standard input, over those that exist. It takes lines of JSON, a JSON array, or the output of "etcdctl get -w json". A file is checked as a whole before its first key is written.',
    examples: {
      'Load an export': 'kommander import keys.jsonl',
      'Load what "etcdctl get --prefix \'\' -w json" has printed': 'kommander import etcd.json',
    },
  })
    .argument('[FILE]')
    .action(importKeys);
}

async function transact(
  given: string | undefined,
  { idempotencyKey }: { readonly idempotencyKey?: string },
  command: Command,
): Promise<void> {
  const transaction = transactionIn(given ?? (await standardInput(transactionBytesMax)));
  const client = await clientOf(targetOf(command));
  const { results, ...head } = await client.transaction(transaction, { idempotencyKey });
  const shown = results.map(({ value, ...rest }) => ({ ...rest, ...(value && valueField(value)) }));
  print(jsonLine({ ...head, results: shown }));
  if (head.succeeded) return;
  throw new KommanderError('a condition is false, so the steps of "failure" have run', {
    code: 'CONDITION_FAILED',
  });
}

function transactionIn(input: string | Uint8Array): Transaction {
  try {
    if (input.length > transactionBytesMax)
      throw new Error(`it has more than ${transactionBytesMax} bytes`);
    return JSON.parse(typeof input === 'string' ? input : decodeTextFile(input)) as Transaction;
  } catch (cause) {
    throw usageError(`the transaction cannot be read as JSON: ${messageOf(cause)}`, {
      option: 'JSON',
    });
  }
}

export async function deleteRange(flags: DeleteRangeFlags, command: Command): Promise<void> {
  const range = { ...boundsOf(flags.prefix, flags), all: flags.all };
  const problem = unboundedDelete(range, (name) => `--${name}`);
  if (problem !== undefined)
    throw usageError(`nothing was deleted: ${problem}`, { option: 'prefix' });
  const client = await clientOf(targetOf(command));
  const result = await withProgress(command, 'deleting', (progress) =>
    client.deleteRange({ ...range, onProgress: ({ deleted }) => progress(keysText(deleted)) }),
  );
  show(command, result, ({ deleted }) => `deleted ${keysText(deleted)}\n`);
}

async function exportKeys(
  prefix: string | undefined,
  flags: BoundFlags & ConsistencyFlags,
  command: Command,
): Promise<void> {
  const options = { ...boundsOf(prefix, flags), ...freshnessOf(flags) };
  const client = await clientOf(targetOf(command));
  exitOnClosedPipe();
  await withProgress(command, 'exporting', async (progress) => {
    let count = 0;
    let text = '';
    for await (const line of client.export(options)) {
      count += 1;
      text += line;
      if (text.length < outputChars) continue;
      if (process.stdout.isTTY) setStatusLine(undefined);
      if (!process.stdout.write(text)) await once(process.stdout, 'drain');
      text = '';
      progress(keysText(count));
    }
    print(text);
  });
}

async function importKeys(file: string | undefined, _: object, command: Command): Promise<void> {
  const client = await clientOf(targetOf(command));
  const input = file === undefined || file === '-' ? undefined : await openInput(file, 'FILE');
  try {
    // A pipe can be read only once.
    const isFile = (await input?.stat())?.isFile() === true;
    const source = (): AsyncIterable<Uint8Array> =>
      input?.createReadStream({ autoClose: false, ...(isFile && { start: 0 }) }) ?? process.stdin;
    const total = isFile ? ` of ${keysText(await checkedCount(source(), command))}` : ' keys';
    const imported = await withProgress(command, 'importing', (progress) =>
      client.import(source(), {
        onProgress: ({ written, skipped }) =>
          progress(`${(written + skipped).toLocaleString('en')}${total}`),
      }),
    );
    show(command, imported, importedText);
  } finally {
    await input?.close();
  }
}

/** @throws INVALID_LINE */
async function checkedCount(source: AsyncIterable<Uint8Array>, command: Command): Promise<number> {
  const { keyLines } = await import('../../client/protocol/key-lines.ts');
  return await withProgress(command, 'checking', async (progress) => {
    let count = 0;
    for await (const { length } of keyLines(source)) {
      count += length;
      progress(keysText(count));
    }
    return count;
  });
}

function importedText({ written, skipped }: Imported): string {
  const rest = skipped > 0 ? `; skipped ${keysText(skipped)} with a lease or a past expiry` : '';
  return `imported ${keysText(written)}${rest}\n`;
}

function keysText(count: number): string {
  return `${count.toLocaleString('en')} ${count === 1 ? 'key' : 'keys'}`;
}
