// What the declarations give the compiler of a user: no `any`, errors at the right place, and types
// that it can name. It reads the built package: `npm test` builds first.

import assert from 'node:assert/strict';
import { writeFile } from 'node:fs/promises';
import path from 'node:path';
import { test } from 'node:test';
import { parseSync, Visitor } from 'oxc-parser';
import { complaintsOfCompiler, inDirectory, read } from '../support/pages.ts';

function anyCount(source: string): number {
  let count = 0;
  const visitor = new Visitor({
    TSAnyKeyword() {
      count += 1;
    },
  });
  visitor.visit(parseSync('source.d.ts', source).program);
  return count;
}

test('no public type is any (slow)', () => {
  assert.equal(anyCount('/** any */ export type Loose = Map<"any", any>;'), 1);
  const { exports } = JSON.parse(read('package.json')) as { exports: Record<string, string> };
  const files = declarationsOf(Object.values(exports).filter((file) => file.endsWith('.js')));
  assert.ok(files.has('dist/node/shared/api/typed.d.ts'), 'imports are followed');
  assert.deepEqual(
    [...files].filter((file) => /\bany\b/.test(read(file)) && anyCount(read(file)) > 0),
    [],
  );
});

test('the types of the main entry need no other package, not even those of Node.js', () => {
  const foreign = /(?:from |import\()["'](?!\.)/;
  assert.deepEqual(
    [...declarationsOf(['./dist/index.js'])].filter((file) => foreign.test(read(file))),
    [],
  );
});

/** For a program that is compiled with `declaration`, as after `tsc --init`. */
async function complaintsAbout(program: string): Promise<string> {
  let complaints = '';
  await inDirectory(async (directory) => {
    await writeFile(path.join(directory, 'main.ts'), program);
    const flags = '--ignoreConfig --strict --module nodenext --skipLibCheck --declaration --noEmit';
    complaints = complaintsOfCompiler(directory, [...flags.split(' '), 'main.ts']);
  });
  return complaints;
}

test('the compiler points at the field of a definition that is wrong (slow)', async () => {
  const complaints = await complaintsAbout(`import { defineMachine } from 'kommander';
    const initial = () => ({ total: 0 });
    defineMachine({ initial, commands: { add: (state) => state.total },
      keyd: true });
    defineMachine({ initial, apply: (state) => state.total,
      verson: 1 });
    defineMachine({ initial, commands: { add: (state) => state.total },
      queries: { size: (state: string[]) => state.length } });`);
  assert.deepEqual(complaints.match(/(?<=^main\.ts\()\d+/gm), ['4', '6', '8'], complaints);
  assert.match(complaints, /'keyd'.*'keyed'.*'verson'.*'version'/s);
});

test('a generic function can set a timer by name, and a command still has its input checked (slow)', async () => {
  const complaints = await complaintsAbout(`import type { CommandContext } from 'kommander';
    interface Inputs { release: { seats: number }; remind: string }
    export function later<Name extends keyof Inputs>(context: CommandContext, name: Name, input: Inputs[Name]): void {
      context.setTimer(name, { afterMs: 1 }, name, input);
    }
    export function passOn(context: CommandContext, ...given: Parameters<CommandContext['setTimer']>): void {
      context.setTimer(...given);
    }
    export function wrong(context: CommandContext, remind: (state: object, text: string) => void): void {
      context.setTimer('id', { afterMs: 1 }, remind, 7);
    }`);
  assert.deepEqual(complaints.match(/(?<=^main\.ts\()\d+/gm), ['10'], complaints);
  assert.match(complaints, /'number' is not assignable to parameter of type 'string'/);
});

test('a test can call a query with a context of its own, with or without refuse (slow)', async () => {
  const complaints = await complaintsAbout(`import { defineMachine, query } from 'kommander';
    import type { KommanderNode, QueryContext, Service } from 'kommander';
    export const first = defineMachine({ initial: () => ({ atMs: 0 }), commands: { touch: () => {} }, queries: {
      age: (state, unit: number, context) => (context.timeMs - state.atMs) / unit,
      never: (_state, _: void, context) => context.refuse('NO'),
      made: query({}, (state, _: void, { timeMs }) => timeMs - state.atMs),
      at: (state) => state.atMs } });
    export const second = defineMachine({ initial: () => ({ atMs: 0 }), commands: first.commands, queries: { ...first.queries } });
    const [state, context] = [{ atMs: 0 }, { timeMs: 1 } as QueryContext];
    export const ages: (number | undefined)[] = [
      first.queries.age(state, 1, context), first.definition.queries?.age(state, 1, { timeMs: 1 }),
      second.queries.age(state, 1, context), first.queries.made(state, undefined, context), first.queries.at(state),
      first.queries.age(state, 1, { timeMs: 1, refuse: () => { throw new Error(); } })];
    export const part: Service<{ atMs: number }, typeof first.commands, Pick<typeof first.queries, 'at'>> = first;
    export const asked = (node: KommanderNode): Promise<number> => node.service(second).age(1);
    first.queries.age(state, 'day', context);`);
  assert.deepEqual(complaints.match(/(?<=^main\.ts\()\d+/gm), ['16'], complaints);
});

test('a module can export the ready-made services among its own (slow)', async () => {
  const complaints = await complaintsAbout(`import { recipeMachine } from 'kommander/recipes';
    import { workflowMachine } from 'kommander/workflows';
    export const machines = { recipes: recipeMachine, workflows: workflowMachine };`);
  assert.equal(complaints, '');
});

/** The declaration files of these modules, and all that they import. */
function declarationsOf(modules: readonly string[]): Set<string> {
  const declarationOf = (...parts: string[]) =>
    path.posix.join(...parts).replace(/\.[jt]s$/, '.d.ts');
  const files = new Set(modules.map((file) => declarationOf(file)));
  for (const file of files) {
    for (const [, target = ''] of read(file).matchAll(/(?:from |import\()["'](\.[^"']+)/g))
      files.add(declarationOf(file, '..', target));
  }
  return files;
}
