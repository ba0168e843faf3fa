// Every example of the Raft library survives its reader's next step: three partitions, checkpoints
// between the writes, and a restart. Each runs twice in one directory, with an `openNode` that adds
// the partitions, and takes that step before the program closes its nodes. They use the built
// package: `npm test` builds first.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  fencesOf,
  filesBefore,
  filesLike,
  inDirectory,
  programsOf,
  read,
  runProgram,
  withFreePorts,
  writeInto,
} from '../support/pages.ts';

interface Example {
  readonly text: string;
  /**
   * The source of `(node, id) => count`, in the scope of the program. It writes once, to a place
   * that is named after the partition `id`, and returns the writes that this place has had.
   */
  readonly add: string;
  /** A statement that runs before each checkpoint. */
  readonly save?: string;
  /** What the program itself adds to the first place in each run. */
  readonly ownCount?: number;
}

const libraryFile = './library.mjs';
const library = `
import { openNode as open } from 'kommander';
export * from 'kommander';
export const hooks = {};
const nodes = [];
let stepping;
export async function openNode(options) {
  const node = await open({ ...options, partitions: 3 });
  nodes.push(node);
  const close = node.close;
  return Object.assign(node, { close: async () => (await (stepping ??= step(nodes[0])), close()) });
}
async function step(node) {
  const addToAll = async () => [await hooks.add(node, 1), await hooks.add(node, 2), await hooks.add(node, 3)];
  await addToAll();
  const ids = node.partitionIds().filter((id) => id > 0).toReversed();
  for (let round = 0; round < 3; round++) {
    await hooks.save();
    for (const id of ids.filter((_, at) => at % 3 === round)) await node.checkpoint(id);
    await addToAll();
  }
  console.log('counts', JSON.stringify(await addToAll()));
}
`;
const writesPerRun = 5;

const programOf = (page: string): string => programsOf(fencesOf(read(page)))[0]?.text ?? '';
const [readmeLog = '', readmeService = ''] = fencesOf(read('README.md'))
  .filter(({ language }) => language === 'js')
  .map(({ text }) => text);
const [counter = '', wallets = ''] = Array.from(
  read('src/open/open.ts').matchAll(/@example\n(.*?)(?=^ \* @)/gms),
  ([, lines = '']) => lines.replaceAll(/^ \*/gm, ''),
);
const savedState = 'docs/low-level/saved-state.md';

const addToLog = `async (node, id) => {
  const last = await node.replicate(id, 'step', '');
  let count = 0;
  for await (const { type, index } of node.entries(id, { from: 1 })) {
    if (type === 'step') count += 1;
    if (index === last.index) return count;
  }
}`;

const examples: Readonly<Record<string, Example>> = {
  'README.md, the log': { text: readmeLog, add: addToLog },
  'README.md, the service': {
    text: readmeService,
    add: `async (node, id) => {
      for (let count = 1; ; count++) {
        const { refusal } = await node.service(seats).hold.attempt({ seat: id + '-' + count, guest: 'Bo' });
        if (refusal === undefined) return count;
      }
    }`,
  },
  'docs/start/first-log.md': { text: programOf('docs/start/first-log.md'), add: addToLog },
  'docs/low-level/machines-of-bytes.md': {
    text: programOf('docs/low-level/machines-of-bytes.md'),
    add: `async (node, id) => parseInt((await node.replicate(id, 'add', 'pear')).result)`,
  },
  'docs/low-level/machines-on-disk.md': {
    // The rest of the page runs the contract suite.
    text:
      programOf('docs/low-level/machines-on-disk.md').split('import { stateMachineContract')[0] ??
      '',
    add: `async (node, id) => {
      const key = 'pear-' + id;
      await node.route(key).replicate('append', JSON.stringify([key, 'x']), { retry: true });
      return JSON.parse(Buffer.from((await node.route(key).query(Buffer.from(key))).answer)).length;
    }`,
  },
  'docs/low-level/named-logs.md': {
    text: programOf('docs/low-level/named-logs.md'),
    add: `async (node, id) =>
      (${addToLog})(node, (await node.createPartition({ name: 'log-' + id })).partitionId)`,
  },
  'docs/low-level/raw-writes.md': {
    text: programOf('docs/low-level/raw-writes.md'),
    add: `(node, id) => node.service(wallet).deposit({ account: 'bo-' + id, cents: 1 })`,
  },
  [savedState]: {
    // The rest of the page stops nodes and adds one, which it cannot do twice.
    text: `${fencesOf(read(savedState))[0]?.text}
      const all = await Promise.all([start('a'), start('b'), start('c')]);
      await Promise.all(all.map(({ node }) => node.close()));`,
    add: `async (node, id) => {
      await node.replicate(id, 'deposit', '1', { retry: true });
      return all.find((each) => each.node === node).states[id].sum;
    }`,
    save: 'await Promise.all(all.map(({ save }) => save()))',
  },
  'the counter of openNode': {
    text: `import { openNode, type StateMachine } from 'kommander';\n${counter}\nawait node.close();`,
    add: `async (node, id) => (await node.replicate(id, 'increment', '')).result`,
    ownCount: 1,
  },
  'the wallets of openNode': {
    text: `import { defineMachine, openNode } from 'kommander';
      const deposit = (state, { id, cents }) => state.set(id, (state.get(id) ?? 0) + cents).get(id);
      const wallets = defineMachine({ initial: () => new Map(), commands: { deposit } });
      ${wallets}`,
    add: `(node, id) => node.service(wallets).deposit({ id: 'bo-' + id, cents: 1 })`,
  },
};

test('every page of the low-level manual that opens a node is taken a step further', () => {
  const opensNode = (page: string) => programOf(page).includes('openNode(');
  const pages = filesLike('docs/low-level/*.md').filter(opensNode);
  assert.ok(pages.length > 0);
  assert.deepEqual(
    pages.filter((page) => !(page in examples)),
    [],
  );
});

for (const [name, { text, add, save = '', ownCount = 0 }] of Object.entries(examples))
  test(`with three partitions, checkpoints and a restart, no write is lost or repeated: ${name} (slow)`, async () => {
    await inDirectory(async (directory) => {
      const hooks = `import { hooks } from '${libraryFile}';
        Object.assign(hooks, { add: ${add}, save: async () => { ${save} } });\n`;
      const program = hooks + text.replaceAll("from 'kommander';", `from '${libraryFile}';`);
      for (const [file, content] of [
        ...filesBefore('docs/low-level/raw-writes.md'),
        [libraryFile, library] as const,
        ['program.ts', await withFreePorts(program)] as const,
      ])
        await writeInto(directory, file, content);
      for (const run of [1, 2]) {
        const printed = await runProgram(directory, 'program.ts');
        const counts = [writesPerRun + ownCount, writesPerRun, writesPerRun].map((n) => run * n);
        assert.equal(/^counts (.*)$/m.exec(printed)?.[1], JSON.stringify(counts));
      }
    });
  });
