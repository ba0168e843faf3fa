// The documentation agrees with the code: links lead somewhere, and tables name what the code has.
// That its programs run is shown by programs.test.ts and commands.test.ts, that its
// examples compile by examples.test.ts.

import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { isErrorCode } from '../../src/base/errors.ts';
import { staticDiscovery } from '../../src/discovery/static.ts';
import type { NodeOptions } from '../../src/node/shared/api/options.ts';
import { metaKeys } from '../../src/node/shared/formats/meta.ts';
import { decodePayload } from '../../src/node/shared/formats/payload.ts';
import { decodeRun, readRunHeader } from '../../src/ports/run.ts';
import { Lane } from '../../src/ports/transport.ts';
import { serveOptionTable } from '../../src/server/options/serve-table.ts';
import { flagOf, type OptionTable, variableOf } from '../../src/server/options/table.ts';
import { memoryNetwork } from '../../src/transport/memory.ts';
import { handshakeWith } from '../../src/transport/protocol/handshake.ts';
import { securityOptionTables } from '../../src/transport/security/security-options.ts';
import { handshakeHeaders } from '../../src/transport/stream/grpc-framing.ts';
import { memoryWal } from '../../src/wal/memory.ts';
import { KeyKind } from '../../src/wal/rocksdb/keys.ts';
import { openNode } from '../../src/whole-node/node.ts';
import {
  anchorOf,
  fencesOf,
  filesLike,
  guides,
  isInstalledOrBuilt,
  linksOf,
  read,
  root,
} from '../support/pages.ts';

test('every mark of a fence in the guides is one that is understood', () => {
  const strange = guides.flatMap((guide) =>
    fencesOf(read(guide))
      .filter(
        ({ mark }) => mark !== '' && !/^(?:run|run new|output|file=\S+(?: needs=\w+)?)$/.test(mark),
      )
      .map(({ mark }) => `${guide}: ${mark}`),
  );
  assert.deepEqual(strange, []);
});

const anchorsByPage = new Map<string, Set<string>>();

test('every relative link of the documentation leads to a file and a heading that exist', () => {
  const pages = [
    'README.md',
    'ARCHITECTURE.md',
    'CONTRIBUTING.md',
    'SECURITY.md',
    ...filesLike('{docs,examples}/**/*.md').filter((page) => !isInstalledOrBuilt(page)),
  ];
  assert.ok(pages.length > 10, 'the pages are found at all');
  const dead = pages.flatMap((page) =>
    linksOf(read(page))
      .filter((link) => !/^[a-z]+:/.test(link))
      .filter((link) => !isAlive(page, link))
      .map((link) => `${page}: ${link}`),
  );
  assert.deepEqual(dead, []);
});

test('every page and heading of the documentation that the code cites exists', () => {
  const files = filesLike('{src,scripts,benchmarks,proto}/**/*.{ts,proto}');
  const cited = files.flatMap((file) => read(file).match(/\bdocs\/[\w/-]+\.md(?:#[\w-]+)?/g) ?? []);
  assert.ok(cited.length > 20, 'the citations are found');
  assert.deepEqual(
    [...new Set(cited)].filter((link) => !isAlive('README.md', link)),
    [],
  );
});

test('a reader who follows links from the README comes to every page', () => {
  const found = new Set(['README.md']);
  for (const page of found) {
    for (const link of linksOf(read(page))) {
      const target = path.posix.join(path.posix.dirname(page), link.replace(/#.*/, ''));
      if (target.endsWith('.md') && existsSync(path.join(root, target))) found.add(target);
    }
  }
  const pages = filesLike('{docs,examples}/**/*.md').filter((page) => !isInstalledOrBuilt(page));
  assert.deepEqual(
    pages.filter((page) => !found.has(page)),
    [],
  );
});

test('the page about troubleshooting names log events and error codes that exist', () => {
  const page = read('docs/operate/troubleshooting.md');
  const sources = filesLike('src/{node,server,transport,discovery}/**/*.ts');
  const source = sources.map(read).join('');
  const names = [...page.matchAll(/`([a-z]+(?:-[a-z]+)+)`/g)].map(([, name = '']) => name);
  assert.ok(names.length > 10, 'the page has events');
  const codes = [...page.matchAll(/`([A-Z]+(?:_[A-Z]+)+)`/g)].map(([, code = '']) => code);
  assert.ok(codes.length > 10, 'the page has codes');
  assert.deepEqual(
    [
      ...names.filter((name) => !source.includes(`'${name}'`)),
      ...codes.filter((code) => !isErrorCode(code)),
    ],
    [],
  );
});

const reference = 'docs/reference/api.md';

const someOptions: NodeOptions = {
  nodeId: 'a',
  listen: '127.0.0.1:0',
  members: { a: '127.0.0.1:1' },
  wal: memoryWal(),
  transport: memoryNetwork().transport(),
  discovery: staticDiscovery({ a: '127.0.0.1:1' }),
};

test('the reference has a row or a heading for every method of a node', async () => {
  const node = await openNode(someOptions);
  await node.close();
  const page = ['## Methods', '## Deprecated names']
    .map((name) => section(read(reference), name))
    .join('');
  const methods = Object.keys(node).filter((name) => name !== 'nodeId' && !name.startsWith('_'));
  assert.deepEqual(
    methods.filter((name) => !new RegExp(`^(?:#+ |\\| [^|]*\`)${name}\\(`, 'm').test(page)),
    [],
  );
});

test('the reference has every event, function and entry, and only fields that the status has', async () => {
  const page = read(reference);
  const source = read('src/node/shared/api/node.ts');
  const events = rowsOf(section(page, '## Events'));
  assert.deepEqual([...events.keys()].sort(), membersOf(source, 'NodeEvents').sort());
  const status = rowsOf(section(page, '## Status'));
  const fields = [...membersOf(source, 'NodeStatus'), ...membersOf(source, 'PartitionStatus')];
  assert.deepEqual(
    [...status.keys()].filter((field) => !fields.includes(field)),
    [],
  );
  assert.deepEqual(
    Object.keys(await import('../../src/index.ts')).filter((name) => !page.includes(`\`${name}`)),
    [],
  );
  const { exports } = JSON.parse(read('package.json')) as { exports: Record<string, string> };
  for (const entry of Object.keys(exports)) {
    assert.ok(page.includes(`'kommander${entry.slice(1)}'`), entry);
  }
});

test('the page about security has every option of every mode, every flag of the server, and events that there are', () => {
  const page = read('docs/reference/security.md');
  const rows = rowsOf(section(page, '## Modes'));
  for (const mode of ['insecure', 'tls', 'mtls', 'shared-secret'] as const) {
    assert.ok(rows.has(mode), mode);
    for (const name of Object.keys(securityOptionTables[mode])) {
      const modes = rows.get(name)?.[1] ?? assert.fail(`${mode} takes ${name}`);
      assert.ok(name === 'mode' || modes.includes(`\`${mode}\``), `${name} of ${mode}`);
    }
  }
  for (const [name, { value }] of Object.entries<OptionTable[string]>(serveOptionTable)) {
    if (!/^(?:security|insecure|tls|secret)/.test(name)) continue;
    const flag = value.isSecret ? variableOf(name) : flagOf(name);
    assert.ok(page.includes(`\`${flag}\``), flag);
  }
  const sources = filesLike('src/{server,http,transport,net}/**/*.ts').map(read).join('');
  const events = [...rowsOf(section(page, '## Changes while the nodes run')).keys()];
  assert.ok(events.length > 5, 'the page has events');
  for (const event of events) assert.ok(sources.includes(`'${event}'`), event);
});

test('the page of the wire format has every message, item field and header of the handshake', () => {
  const page = read('docs/internals/wire-format.md');
  const proto = read('proto/kommander/v1/raft.proto');
  const messages = [...proto.matchAll(/^message (\w+)/gm)].map(([, name = '']) => name);
  const identity = { clusterId: 'x', nodeId: 'a', incarnation: 1, startId: 'one' };
  const headers = Object.keys(
    handshakeHeaders({
      handshake: handshakeWith('b', Lane.control, identity),
      nonce: Buffer.alloc(16),
    }),
  );
  const missing = [...messages, ...headers].filter((name) => !page.includes(`\`${name}\``));
  assert.deepEqual(missing, []);
  const itemFields = [...section(proto, 'message FrameItem').matchAll(/^ {4}\w+ (\w+) = (\d+);/gm)];
  assert.ok(itemFields.length >= 15, 'the items are found');
  const rows = rowsOf(section(page, '## Frames'));
  for (const [, name = '', field] of itemFields) assert.equal(rows.get(name)?.[1], field, name);
});

test('the page of the log format shows a run that is one, and every kind of key', () => {
  const page = read('docs/internals/stored-formats.md');
  const [shown] = fencesOf(page).filter(({ mark }) => mark === 'run');
  assert.ok(shown, 'the page shows the bytes of a run');
  const hex = shown.text.replace(/ {2,}.*$/gm, '').replace(/\s/g, '');
  const bytes = Uint8Array.from(Buffer.from(hex, 'hex'));
  assert.deepEqual(readRunHeader(bytes), {
    firstIndex: 7,
    term: 2,
    entryCount: 2,
    totalBytes: bytes.byteLength,
  });
  const entries = decodeRun(bytes);
  const [first, second] = entries.map((entry) => entry && decodePayload(entry));
  assert.deepEqual([first?.type, second?.type], ['add', 'add']);
  const texts = [first, second].map((payload) => new TextDecoder().decode(payload?.data));
  assert.deepEqual(texts, ['5', '37']);
  const rows = rowsOf(section(page, '## Keys of the RocksDB store'));
  assert.deepEqual([...rows.keys()], Object.values(KeyKind).map(String));
  for (const key of Object.values(metaKeys)) assert.ok(page.includes(`\`${key}\``), key);
});

/**
 * A heading, or what `start` finds, and all that follows up to the next heading of its rank or a
 * higher one.
 */
function section(markdown: string, start: string | RegExp): string {
  const at = typeof start === 'string' ? markdown.indexOf(start) : markdown.search(start);
  assert.ok(at >= 0, `there is a section ${String(start)}`);
  const rest = markdown.slice(at);
  const rank = /^#+/.exec(rest)?.[0].length ?? 0;
  const next = new RegExp(rank === 0 ? '^}$' : `^#{1,${rank}} `, 'm');
  const bodyAt = rest.indexOf('\n') + 1;
  const end = rest.slice(bodyAt).search(next);
  return end < 0 ? rest : rest.slice(0, bodyAt + end);
}

/**
 * Rows of the tables of a section: cells by the name in the first one. Several names share a row
 * with commas.
 */
function rowsOf(markdown: string): Map<string, string[]> {
  const rows = new Map<string, string[]>();
  for (const line of markdown.split('\n')) {
    if (!line.startsWith('| `')) continue;
    const cells = line.split(/(?<!\\)\|/).map((cell) => cell.trim());
    const names = (cells[1] ?? '').matchAll(/`([^`]+)`/g);
    for (const [, name = ''] of names) rows.set(name, cells.slice(1, -1));
  }
  return rows;
}

/** Names of an interface's members. */
function membersOf(source: string, name: string): string[] {
  const body = new RegExp(`^export interface ${name} \\{([\\s\\S]*?)^\\}`, 'm').exec(source)?.[1];
  assert.ok(body, `there is an interface ${name}`);
  return [...body.matchAll(/^ {2}(?:readonly )?(\w+)\??:/gm)].map(([, member = '']) => member);
}

function isAlive(page: string, link: string): boolean {
  const [file = '', anchor] = link.split('#');
  const target = file === '' ? page : path.posix.join(path.posix.dirname(page), file);
  if (!existsSync(path.join(root, target))) return false;
  if (anchor === undefined) return true;
  const anchors = anchorsByPage.get(target) ?? anchorsOf(read(target));
  anchorsByPage.set(target, anchors);
  return anchors.has(anchor);
}

function anchorsOf(markdown: string): Set<string> {
  const headings = markdown.replace(/^```[\s\S]*?^```$/gm, '').matchAll(/^#+ (.*)$/gm);
  return new Set([...headings].map(([, heading = '']) => anchorOf(heading)));
}
