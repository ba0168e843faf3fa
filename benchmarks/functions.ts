// How many functions does a single call run on the leader and on the followers? The clocks stand
// still, so the counts do not depend on the host's speed.
//
//   npm run bench -- functions [--calls command,keyed,query] [--from leader,follower]
//                              [--compare REF] [--durable] [--list]
//
// `keyed` is a command with an idempotency key. `--durable` takes the default log store instead of
// the one in memory, and `--list` prints the functions by file.

import { join, resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { countedCluster } from '../test/support/function-counts.ts';
import { choicesOf, reportUsage } from './support/arguments.ts';
import { libraryOfRelease } from './support/other-release.ts';
import { withStoreRoot } from './support/store-root.ts';

const { values } = parseArgs({
  options: {
    calls: { type: 'string', default: 'command,keyed,query' },
    from: { type: 'string', default: 'leader,follower' },
    compare: { type: 'string' },
    durable: { type: 'boolean', default: false },
    list: { type: 'boolean', default: false },
  },
});

async function report(name: string, library: string, directory: string): Promise<void> {
  const calls = choicesOf('calls', values.calls, ['command', 'keyed', 'query']);
  const places = choicesOf('from', values.from, ['leader', 'follower']);
  await using cluster = await countedCluster({ library, directory, isDurable: values.durable });
  for (const from of places) {
    for (const call of calls) {
      const { leader, followers } = await cluster.count(call, from);
      const counts = followers.map(({ length }) => length).join(' and ');
      console.log(`${name}, ${call} from a ${from}: leader ${leader.length}, followers ${counts}`);
      if (!values.list) continue;
      printByFile('leader', leader);
      printByFile('follower', followers[0] ?? []);
    }
  }
}

function printByFile(role: string, functions: readonly string[]): void {
  const namesByFile = new Map<string, string[]>();
  for (const each of functions) {
    const [file = '', name = ''] = each.split(/:\d+ /);
    namesByFile.set(file, [...(namesByFile.get(file) ?? []), name]);
  }
  console.log(`  ${role}`);
  for (const file of [...namesByFile.keys()].sort()) {
    const names = namesByFile.get(file) ?? [];
    console.log(`    ${file} (${names.length}): ${names.join(', ')}`);
  }
}

await withStoreRoot('functions', async (root) => {
  await report('this tree', resolve(import.meta.dirname, '../dist'), join(root, 'ours'));
  const { compare } = values;
  if (compare === undefined) return;
  await report(compare, libraryOfRelease(compare, join(root, 'release')), join(root, 'theirs'));
}).catch(reportUsage);
