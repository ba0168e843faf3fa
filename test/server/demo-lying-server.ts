// A cluster that lies: every node acknowledges writes that the other nodes never hear of. Run with
// `serve` it is one such node; otherwise it runs the demo over three of them. A demo that does not
// find this out proves nothing.

const [, , command = ''] = process.argv;

if (command === 'serve') {
  // Each is a cluster of its own, under the same name so that they agree on the leader.
  const listen = process.argv[process.argv.indexOf('--listen') + 1];
  process.argv.push('--node-id', 'a', '--members', `a=${listen}`, '--tick-ms', '20');
  await import('../../src/server/main.ts');
} else {
  const { runDemo } = await import('../../src/cli/demo/demo.ts');
  const { readDemoOptions } = await import('../../src/cli/demo/options.ts');
  const load = { seconds: '1', partitions: '1', clients: '4', thinkMs: '5' };
  const options = readDemoOptions({ ...load, json: true, wal: 'memory', data: command });
  process.exitCode = await runDemo(options, import.meta.filename);
}
