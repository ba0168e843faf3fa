// Programs under a lease: `kommander lock`, and the commands that share its code.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { runUnderLease } from '../../src/cli/running/under-lease.ts';
import { createClient } from '../../src/client/with-recipes.ts';
import { entryFile, runCommand } from '../support/command-line.ts';
import { singleServer } from '../support/real-nodes.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';

const skip = process.platform === 'win32' && 'it needs a shell and process groups';

/** A script that ignores SIGTERM, as does the child whose id it writes to `file`. */
function stubborn(file: string): string[] {
  return ['sh', '-c', `trap '' TERM; sleep 600 & echo $! > "$0.new"; mv "$0.new" "$0"; wait`, file];
}

async function idIn(file: string): Promise<number> {
  await until('the program runs', () => existsSync(file));
  return Number(readFileSync(file, 'utf8'));
}

function endOf(processId: number): Promise<void> {
  return until('the process has ended', () => {
    try {
      process.kill(processId, 0);
      // In a container, nobody may collect an orphan.
      return (
        process.platform === 'linux' && / Z /.test(readFileSync(`/proc/${processId}/stat`, 'utf8'))
      );
    } catch {
      return true;
    }
  });
}

test('commands under a lease (slow)', { skip }, async (t) => {
  const url = await singleServer(t, { partitions: 1 });
  const client = createClient({ urls: [url] });
  const folder = temporaryDirectory(t);
  const run = (line: string, ...words: string[]) =>
    runCommand([...line.split(' '), ...words], { KOMMANDER_URL: url });

  await t.test('the program gets the token, gives its exit code, and leaves nothing', async () => {
    const file = join(folder, 'token');
    const script = 'sleep 600 & echo $KOMMANDER_FENCING_TOKEN $! > "$0"; exit 7';
    assert.equal((await run('lock l -- sh -c', script, file)).code, 7);
    const [token, left = 0] = readFileSync(file, 'utf8').split(' ').map(Number);
    assert.equal(token, 1);
    await endOf(left);
    assert.equal(await client.lock('l').holder(), undefined);
    const missing = await run('lock l -- no-such-program');
    assert.equal(missing.code, 127);
    assert.match(missing.stderr, /the command "no-such-program" was not found; check/);
  });

  await t.test('a wait in vain ends with 75, and leaves the line', async () => {
    const held = await client.lock('held').acquire();
    const refused = await run('lock held --no-wait -- true');
    assert.equal(refused.code, 75);
    assert.match(refused.stderr, /the lock is held, and --no-wait/);
    assert.match((await run('queue take none --no-wait -- true')).stderr, /: no job is ready, and/);
    assert.equal((await run('lock held --timeout 50ms --lease 1h -- true')).code, 75);
    assert.equal((await run('lock held')).code, 2);
    await held.release();
    await (await client.lock('held').acquire()).release();
  });

  await t.test('the whole process group is stopped when the lock is lost', async () => {
    const file = join(folder, 'lost');
    const running = run('lock lost --', ...stubborn(file));
    const child = await idIn(file);
    const holder = await client.lock('lost').holder();
    await fetch(`${url}/v1/locks/lost/release?token=${holder?.token}`, { method: 'POST' });
    assert.equal((await running).code, 76);
    await endOf(child);
  });

  await t.test('signals are passed on, and the program ends when kommander is killed', async () => {
    const file = join(folder, 'killed');
    const script = `trap 'touch "$0.signal"' USR2; echo $$ > "$0.new"; mv "$0.new" "$0"; while :; do sleep 0.05; done`;
    const words = ['lock', 'killed', '--url', url, '--lease', '1h', '--', 'sh', '-c', script, file];
    const command = spawn(process.execPath, [entryFile, ...words], { stdio: 'ignore' });
    t.after(() => command.kill('SIGKILL'));
    const child = await idIn(file);
    command.kill('SIGUSR2');
    await until('the signal has arrived', () => existsSync(`${file}.signal`));
    command.kill('SIGKILL');
    await once(command, 'exit');
    await endOf(child);
  });

  await t.test('a job is done if its program succeeds, and fails otherwise', async () => {
    await run('queue push q {"a":1} --attempts 2 --backoff 0ms');
    assert.equal((await run('queue take q -- grep -q b')).code, 1);
    const script = 'grep -q a && test $KOMMANDER_JOB_ATTEMPT = 2';
    assert.equal((await run('queue take q -- sh -c', script)).code, 0);
    assert.equal((await run('queue size q')).stdout, '0 ready, 0 taken, 0 delayed, 0 failed\n');
  });
});

test('a program is stopped when its lease runs out without news (slow)', { skip }, async (t) => {
  const file = join(temporaryDirectory(t), 'silent');
  // The holder stands still, so its signal is never aborted.
  const restMs = (): number => (existsSync(file) ? 0 : 60_000);
  const lease = { signal: new AbortController().signal, restMs };
  const ending = await runUnderLease(lease, { words: stubborn(file), variables: {}, graceMs: 20 });
  assert.deepEqual(ending, { exitCode: 137, wasStopped: true });
});

test('a renewal counts while the supervisor is starting (slow)', { skip }, async () => {
  const lease = { signal: new AbortController().signal, restMs: () => 1 };
  const ending = runUnderLease(lease, {
    words: ['sh', '-c', 'exit 7'],
    variables: {},
    graceMs: 20,
  });
  lease.restMs = () => 60_000;
  assert.deepEqual(await ending, { exitCode: 7, wasStopped: false });
});

test('no program begins after a loss during that start (slow)', { skip }, async () => {
  const loss = new AbortController();
  const lease = { signal: loss.signal, restMs: () => 60_000 };
  // An attempt to start this program would end with 127.
  const ending = runUnderLease(lease, { words: ['no-such-program'], variables: {}, graceMs: 20 });
  loss.abort();
  assert.deepEqual(await ending, { exitCode: 1, wasStopped: true });
});

test('a signal during that start reaches the program (slow)', { skip }, async () => {
  const lease = { signal: new AbortController().signal, restMs: () => 60_000 };
  const ending = runUnderLease(lease, { words: ['sleep', '30'], variables: {}, graceMs: 20 });
  process.emit('SIGHUP', 'SIGHUP');
  assert.deepEqual(await ending, { exitCode: 129, wasStopped: false });
});
