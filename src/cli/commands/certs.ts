// `kommander certs`: what the command takes and prints. The certificates are made in
// certificates.ts.

import type { Command } from 'commander';
import { millisecondsIn } from '../../base/durations.ts';
import { shellWord } from '../../base/shell-word.ts';
import { checkDirectory } from '../../net/index.ts';
import { itemsIn } from '../../server/input/spellings.ts';
import type { DirectoryCertificate } from '../certificates/certificates.ts';
import { addCommand } from '../command.ts';
import { show } from '../terminal/output.ts';

interface DevelopmentFlags {
  readonly nodes: string;
  readonly hosts: string;
  readonly out: string;
  readonly days: string;
}

export function addCertificateCommands(program: Command): void {
  const certs = addCommand(program, {
    name: 'certs',
    summary: 'make certificates for trying mutual TLS',
    description: 'Makes certificates for trying mutual TLS between nodes.',
    examples: { 'For three nodes on this host': 'kommander certs dev --nodes a,b,c' },
  });
  addCommand(certs, {
    name: 'dev',
    summary: 'write a CA and a certificate for each node',
    description:
      'Writes a CA (ca.pem, ca.key), a certificate and a key for each node, and one for clients. An existing ' +
      'CA is used to sign missing certificates; nothing is overwritten. For development only: the key of the ' +
      'CA is stored next to the others.',
    examples: {
      'For three nodes on this host': 'kommander certs dev --nodes a,b,c',
      'Add one for a node on another host': 'kommander certs dev --nodes d --hosts 10.0.0.4',
    },
  })
    .requiredOption('--nodes <IDS>', 'node ids: a,b,c')
    .option('--hosts <NAMES>', 'host names and addresses of the nodes', '127.0.0.1,::1,localhost')
    .option('--out <DIR>', 'directory to write to', './certs')
    .option('--days <N>', 'days until they expire, 1 to 3650', '365')
    .action(async ({ nodes, hosts, out, days }: DevelopmentFlags, command: Command) => {
      checkDirectory(out, 'out');
      const { writeCertificates } = await import('../certificates/certificates.ts');
      const certificates = await writeCertificates({
        directory: out,
        nodes: itemsIn(nodes),
        hosts: itemsIn(hosts),
        days: daysIn(days),
      });
      const directory = out.replace(/(?<=.)\/+$/, '');
      show(command, { directory, certificates }, () => summary(certificates, directory));
    });
}

/** The range is checked where the certificates are made. */
function daysIn(text: string): number {
  const durationMs = millisecondsIn(text);
  return durationMs === undefined ? Number(text) : durationMs / 86_400_000;
}

function summary(certificates: readonly DirectoryCertificate[], directory: string): string {
  const lines = certificates.map(({ name, isKept, notAfter }) => {
    const day = notAfter.toISOString().slice(0, 10);
    return `${isKept ? 'kept ' : 'wrote'} ${directory}/${name}.pem, valid until ${day}`;
  });
  const nodes = certificates.slice(1, -1).map(({ name }) => name);
  const path = (name: string): string => shellWord(`${directory}/${name}`);
  const flags = nodes.map(
    (node) =>
      `  kommander serve --node-id ${node} --security mtls --tls-certificate ${path(`${node}.pem`)} ` +
      `--tls-key ${path(`${node}.key`)} --tls-ca ${path('ca.pem')} …`,
  );
  // Somebody who deletes the whole directory to renew gets a new CA, which no node trusts.
  if (certificates.slice(1).some(({ isKept }) => isKept))
    lines.push(
      '',
      'To renew a certificate or change its hosts, delete its .pem and .key files, and run this again.',
      'Keep ca.pem and ca.key, because the nodes trust that CA.',
    );
  return [...lines, '', 'Start the nodes with', ...flags, ''].join('\n');
}
