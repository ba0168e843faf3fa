// The options with which `serve` comes to its cluster: their forms and their contradictions.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { clusterOptionsOf } from './cluster.ts';
import { type OptionSources, readServeOptions, type ServeOptions } from './serve.ts';

type Flags = OptionSources['flags'];

function read(flags: Flags, environment = {}, file = {}): ServeOptions {
  const all = { nodeId: 'd', wal: 'memory', config: 'k.json', ...flags };
  return readServeOptions({ flags: all, environment, readText: () => JSON.stringify(file) });
}

test('--join takes addresses or stands alone, as a flag, as a variable and in the file', () => {
  const both = ['a:1', 'b:2'];
  assert.deepEqual(read({ join: 'a:1, b:2' }).join, both);
  assert.deepEqual(read({}, { KOMMANDER_JOIN: 'a:1,b:2' }).join, both);
  assert.deepEqual(read({}, {}, { join: both }).join, both);
  const discovery = 'multicast';
  assert.equal(read({ discovery, join: true }).join, true);
  assert.equal(read({ discovery }, { KOMMANDER_JOIN: 'true' }).join, true);
  assert.equal(read({ discovery }, {}, { join: true }).join, true);
  assert.equal(read({ discovery }, { KOMMANDER_BOOTSTRAP_EXPECT: '3' }).bootstrapExpect, 3);
  assert.equal(read({ join: 'a:1' }, { KOMMANDER_JOIN_AS: 'none' }).joinAs, 'none');
});

test('only a node that may form a cluster has a default number of partitions', () => {
  const partitionsOf = (flags: Flags): unknown => clusterOptionsOf(read(flags)).partitions;
  assert.equal(partitionsOf({ members: 'd=d:1' }), 8);
  assert.equal(partitionsOf({ bootstrapExpect: '1' }), 8);
  assert.equal(partitionsOf({ join: 'a:1' }), undefined);
  assert.equal(partitionsOf({ join: 'a:1', partitions: '3' }), 3);
});

test('contradictions are refused with the flags that would be right', () => {
  const cases: [Flags, RegExp][] = [
    [{}, /--members is required, or --bootstrap-expect N .* or --join HOST:PORT/],
    [{ members: 'a=a:1' }, /give --join instead of --members/],
    [{ members: 'd=d:1', bootstrapExpect: '3' }, /--members and --bootstrap-expect are both/],
    [{ members: 'd=d:1', joinAs: 'learner' }, /--join-as has no effect without --join/],
    [{ join: true }, /--join needs a way to find other nodes/],
    [{ bootstrapExpect: '3' }, /--bootstrap-expect needs a way to find other nodes/],
    [{ bootstrapExpect: '1', joinAs: 'none' }, /nodes that form a cluster vote/],
    [{ join: 'a:1', listen: '0.0.0.0:1' }, /--advertise HOST:PORT/],
    [{ join: 'a=a:1' }, /leave out the node ids/],
    [{ join: 'a' }, /--join: "a" is not valid: expected host:port/],
  ];
  for (const [flags, message] of cases)
    assert.throws(() => read(flags), { code: 'INVALID_OPTION', message });
  const inherited = { KOMMANDER_MEMBERS: 'a=a:1' };
  assert.throws(() => read({ join: 'a:1' }, inherited), /\(KOMMANDER_MEMBERS\) and --join/);
});
