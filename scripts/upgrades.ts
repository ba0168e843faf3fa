// Upgrades clusters of real processes node by node under load: forward, back and forward again,
// from the last release and with every engine. It needs the history of the repository.

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import process from 'node:process';
import { Command, InvalidArgumentError, Option } from 'commander';
import { checkOut, lastRelease } from '../test/compatibility/upgrades/releases.ts';
import { makeRoundTrip } from '../test/compatibility/upgrades/round-trip.ts';

const {
  engine: engines,
  hold,
  ...settings
} = new Command('npm run upgrades --')
  .addOption(someOf('--engine <NAME...>', 'the log engines', ['segment', 'rocksdb', 'sqlite']))
  .addOption(
    new Option('--transport <HOW>', "between the nodes (default: each release's own)").choices([
      'grpc',
      'rest',
    ]),
  )
  .option('--writers <N>', 'clients that write new keys', positive, 2)
  .option('--think-ms <MS>', 'their pause after each write', positive, 200)
  .option('--hold', 'upgrade with --hold-generation first', false)
  .parse()
  .opts<{
    engine: string[];
    transport: string | undefined;
    writers: number;
    thinkMs: number;
    hold: boolean;
  }>();

const parent = mkdtempSync(join(tmpdir(), 'kommander-upgrades-'));
process.env.NODE_COMPILE_CACHE = join(parent, 'compiled');
const present = checkOut(parent);
const earlier = checkOut(parent, lastRelease);
for (const engine of new Set(engines)) {
  const directory = join(parent, engine);
  try {
    const trip = { ...settings, directory, earlier, present, engine, isHeld: hold };
    process.stdout.write(`ok    ${engine}: ${await makeRoundTrip(trip)}\n`);
    rmSync(directory, { recursive: true });
  } catch (error) {
    process.stdout.write(`FAILS ${engine}: ${String(error)}\ndata and logs: ${directory}\n`);
    process.exitCode = 1;
  }
}
if (!process.exitCode) rmSync(parent, { recursive: true });

function someOf(flags: string, help: string, all: readonly string[]): Option {
  return new Option(flags, help).choices(all).default(all, 'all');
}

function positive(text: string): number {
  if (/^[1-9]\d{0,3}$/.test(text)) return Number(text);
  throw new InvalidArgumentError('Give a whole number from 1 to 9999.');
}
