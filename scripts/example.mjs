// `npm run example -- NAME [arguments]`: installs, builds, and runs an example with all its
// processes, on the project's Node.js. Without a name it lists the names.

import { existsSync, mkdirSync } from 'node:fs';
import path from 'node:path';
import process from 'node:process';
import { becomeAll, build, fail, note, npm, root, step, succeeds } from './bootstrap.mjs';

const [name, ...args] = process.argv.slice(2);
const kommander = path.join(root, 'dist/server/main.js');

/** @type {Readonly<Record<string, () => void>>} */
const examples = {
  'replicated-log': () => start('examples/replicated-log.ts'),
  'sharded-store': () => start('examples/sharded-store/main.ts'),
  broker: () => start('examples/broker/main.ts', ['a', 'b', 'c']),
  blog: startBlog,
  'next-app': startNextApp,
  booking: () => start('examples/booking.ts', ['a 7131', 'b 7132', 'c 7133']),
  wallet: () => start('examples/wallet.ts', ['a 7141', 'b 7142', 'c 7143']),
  'live-seats': startLiveSeats,
  counter: () => start('examples/counter.ts'),
  workers: () => start('examples/workers.ts'),
  bank: () => start('examples/bank.test.ts'),
};

const names = Object.keys(examples);
if (name === undefined) {
  note('npm run example -- NAME [arguments], where NAME is one of:');
  for (const each of names) process.stdout.write(`${each}\n`);
} else if (!names.includes(name)) {
  fail(`there is no example "${name}": choose ${names.join(', ')}`);
} else {
  build();
  examples[name]?.();
}

/**
 * @param {string} file
 * @param {readonly string[]} [nodes] the arguments of each process, unless the user has given some
 */
function start(file, nodes, cwd = root) {
  const lists = args.length > 0 || nodes === undefined ? [args] : nodes.map(wordsOf);
  const program = path.join(root, file);
  becomeAll(
    lists.map((list) => [program, ...list]),
    cwd,
  );
}

function startBlog() {
  freeze('examples/blog/blog.ts', 'examples/blog/drizzle');
  // The blog keeps its data and its backups in the working directory.
  const cwd = path.join(root, '.kommander/blog');
  mkdirSync(cwd, { recursive: true });
  start('examples/blog/server.ts', ['a', 'b', 'c'], cwd);
}

function startLiveSeats() {
  const shared =
    '--members 1=127.0.0.1:8101,2=127.0.0.1:8102,3=127.0.0.1:8103 --http-origins http://127.0.0.1:8100';
  const nodes = [1, 2, 3].map((id) => {
    const own = `--node-id ${id} --data .kommander/live-seats/${id} --http 127.0.0.1:710${id}`;
    return [kommander, 'serve', 'examples/live-seats/theatre.ts', ...wordsOf(`${own} ${shared}`)];
  });
  becomeAll([...nodes, ['examples/live-seats/site.ts']]);
}

function startNextApp() {
  const cwd = path.join(root, 'examples/next-app');
  const next = path.join(cwd, 'node_modules/next/dist/bin/next');
  // Next.js follows no link out of its project, so it gets a copy of the library.
  if (!existsSync(next))
    step('installing the packages of the example', () => {
      if (!npm(['install', '--install-links', '--include=dev', '--ignore-scripts'], cwd))
        fail('"npm install" has failed');
    });
  freeze('examples/next-app/lib/lists.ts', 'examples/next-app/migrations');
  // Whoever tries an example has not asked to report to the makers of Next.js.
  process.env.NEXT_TELEMETRY_DISABLED ??= '1';
  becomeAll([[next, 'dev', '--hostname', '127.0.0.1', ...args]], cwd);
}

/**
 * @param {string} service
 * @param {string} migrations
 */
function freeze(service, migrations) {
  if (!succeeds([kommander, 'freeze', service, '--migrations', migrations])) process.exit(1);
}

/** @param {string} text */
function wordsOf(text) {
  return text.split(' ');
}
