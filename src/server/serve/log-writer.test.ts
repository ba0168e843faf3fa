// What becomes of the lines of a log whose disk is full, or whose reader stands still.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { virtualClock } from '../../testing/virtual-clock.ts';
import { logWriter, waitingBytesMax } from './log-writer.ts';

/** A writer on a disk with `room` for so many bytes. */
function writerOnDisk(room: number) {
  const clock = virtualClock();
  const disk = { room, text: '' };
  const lost: number[] = [];
  const writeNow = (bytes: Uint8Array): number => {
    const byteCount = Math.min(bytes.length, disk.room);
    if (byteCount === 0) throw new Error('ENOSPC');
    disk.room -= byteCount;
    disk.text += Buffer.from(bytes.subarray(0, byteCount)).toString();
    return byteCount;
  };
  const writer = logWriter(
    {
      writeNow,
      write: (bytes, done) =>
        clock.defer(() => {
          try {
            done(null, writeNow(bytes));
          } catch (error) {
            done(error as Error, 0);
          }
        }),
    },
    { clock, onLost: (lineCount) => lost.push(lineCount) },
  );
  return { clock, disk, lost, writer };
}

test('a disk that was full gets every line that waited, in order and whole', async () => {
  const { clock, disk, lost, writer } = writerOnDisk(8);
  for (const line of ['one\n', 'two\n', 'three\n']) writer.write(line);
  clock.advance(10_000);
  assert.equal(disk.text, 'one\ntwo\n');
  disk.room = 2;
  clock.advance(1_000);
  disk.room = 1_000;
  const flushed = writer.flush();
  clock.advance(1_000);
  await flushed;
  assert.equal(disk.text, 'one\ntwo\nthree\n');
  assert.deepEqual(lost, []);
});

test('lines beyond the bound are dropped, and counted when there is room again', () => {
  const { clock, disk, lost, writer } = writerOnDisk(0);
  const line = `${'x'.repeat(65_535)}\n`;
  const fitting = waitingBytesMax / line.length;
  // The first one is on its way and waits no more.
  for (let at = 0; at < 1 + fitting + 3; at++) writer.write(line);
  clock.advance(1_000);
  assert.deepEqual(lost, []);
  disk.room = Number.POSITIVE_INFINITY;
  clock.advance(1_000);
  assert.equal(disk.text.length, (1 + fitting) * line.length);
  assert.deepEqual(lost, [3]);
  writer.write('again\n');
  clock.advance(0);
  assert.ok(disk.text.endsWith('x\nagain\n'));
});

test('the last words of a process are written before it ends, or given up', () => {
  const { disk, writer } = writerOnDisk(0);
  writer.write('on its way\n');
  writer.write('the last words\n');
  writer.flushNow();
  assert.equal(disk.text, '');
  disk.room = 100;
  writer.write('the very last\n');
  writer.flushNow();
  assert.equal(disk.text, 'the very last\n');
});

test('the last words do not run into a line that was written in part', () => {
  const { clock, disk, writer } = writerOnDisk(3);
  writer.write('half a line\n');
  clock.advance(10);
  assert.equal(disk.text, 'hal');
  disk.room = 100;
  writer.write('the last words\n');
  writer.flushNow();
  assert.equal(disk.text, 'half a line\nthe last words\n');
  clock.advance(1_000);
  writer.write('and on\n');
  clock.advance(1_000);
  assert.equal(disk.text, 'half a line\nthe last words\nand on\n');
});
