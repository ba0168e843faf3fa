// A name server for machines that are network namespaces: dnsmasq on the first of them, and for
// each a `resolv.conf` of its own, which `ip netns exec` puts over the system's. This machine's own
// names stay as they are.

import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import type { TestContext } from 'node:test';
import { must } from '../../src/base/assert.ts';
import type { Namespace } from './network-namespaces.ts';
import { NodeProcess } from './node-process.ts';

export interface NameServer {
  /**
   * The name has these addresses from now on. Returns them in the order in which the first machine
   * prefers them.
   */
  setAddresses(host: string, addresses: readonly string[]): Promise<readonly string[]>;
}

/** Starts it for the time of the test. Names end in `.test`. */
export function startNameServer(t: TestContext, machines: readonly Namespace[]): NameServer {
  const [first] = machines;
  const machine = must(first, 'there is a machine');
  const { command, ipv4 } = machine;
  const [address] = ipv4;
  const configurations = machines.map(({ name }) => `/etc/netns/${name}`);
  t.after(() => {
    for (const each of configurations) rmSync(each, { recursive: true });
  });
  for (const configuration of configurations) {
    mkdirSync(configuration, { recursive: true });
    writeFileSync(path.join(configuration, 'resolv.conf'), `nameserver ${address}\n`);
  }
  const flags = [
    ...['--keep-in-foreground', '--conf-file=/dev/null', '--user=', '--pid-file='],
    ...[`--listen-address=${address}`, '--bind-interfaces', '--no-resolv', '--local=/test/'],
    ...['--no-hosts', '--no-round-robin'],
  ];
  let server: NodeProcess | undefined;
  return {
    async setAddresses(host, addresses) {
      await server?.[Symbol.asyncDispose]();
      const records = addresses.map((each) => `--host-record=${host},${each}`);
      const env = { PATH: `${process.env.PATH ?? ''}:/usr/sbin` };
      server = new NodeProcess(['dnsmasq', ...flags, ...records], { t, command, env });
      const wanted = [...addresses].sort().join();
      let found: readonly string[] = [];
      await server.until(`${host} has the addresses ${wanted}`, () => {
        found = machine
          .run(`node -e ${lookupScript(host)}`)
          .trim()
          .split(',');
        return [...found].sort().join() === wanted;
      });
      return found;
    },
  };
}

/** Without blanks; prints nothing while there is no such name. */
function lookupScript(host: string): string {
  return `require('dns').lookup('${host}',{all:true},(_,found=[])=>console.log(found.map((each)=>each.address).join()))`;
}
