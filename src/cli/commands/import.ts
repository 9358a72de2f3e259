import { statSync } from 'node:fs';
import type { Command } from 'commander';
import type { AdminPort } from '../../api/io/client.js';
import { ShoalError } from '../../base/errors.js';
import { type NodeRequestOptions, portOf, print, withNodeOptions } from '../node-requests.js';
import { complain } from '../report.js';
import type { Counts } from '../state/backup-file.js';
import { importRecords } from '../state/cluster-state.js';
import { firstRefusal } from '../state/restorable.js';
import { countsText, reportProgress } from './backup.js';
import { importFromMosquitto } from './import-mosquitto.js';

const HELP = `
From mosquitto:

  $ shoalmq import /etc/mosquitto/mosquitto.conf     # writes shoalmq.yaml, imports mosquitto.db
  $ shoalmq start --config shoalmq.yaml

Stop mosquitto first: it writes its database when it ends. Its files are not changed, and password and ACL files are used
where they are. The result never admits a client, or grants a right, that mosquitto refused. A setting without an
equivalent gets the stricter reading, which may close a listener; the command then lists the problems, also in
shoalmq.yaml, and exits with 1.

The file can also be a mosquitto.db alone. Add --config shoalmq.yaml to import it with that file's data directory and limits.

From a ShoalMQ node that does not run, into a running one and its cluster:

  $ shoalmq import /var/lib/old-node --set node.dataDir=/var/lib/shoalmq

The folder is that node's data directory, of this release or an older one, and is not changed. The cluster keeps the data
that it already has: an existing session only gains the imported queued messages that match its subscriptions.

A node of a cluster may hold only some ranges of sessions. Then name the directories of all its nodes at once.`;

interface ImportOptions extends NodeRequestOptions {
  output: string;
  dataDir: string;
  force?: true;
}

export function addImportCommand(program: Command): void {
  const command = program
    .command('import <file> [directories...]')
    .description(
      'import the configuration and data of mosquitto, or the data directory of another ShoalMQ node',
    );
  withNodeOptions(command)
    .option('-o, --output <file>', 'from mosquitto: configuration to write', 'shoalmq.yaml')
    .option('--data-dir <directory>', 'from mosquitto: node.dataDir of the new configuration', './data')
    .option('--force', 'overwrite an existing configuration')
    .addHelpText('after', HELP)
    .action((file: string, more: string[], options: ImportOptions) => {
      if (isDirectory(file)) return importDirectories([file, ...more], portOf(options));
      if (more.length > 0) command.error('error: only data directories can be imported together');
      const isGiven = (name: string) => command.getOptionValueSource(name) === 'cli';
      return importFromMosquitto(file, {
        output: options.output,
        force: options.force === true,
        config: isGiven('config') ? options.config : undefined,
        set: options.set,
        dataDir: options.dataDir,
        isDataDirGiven: isGiven('dataDir'),
      });
    });
}

function isDirectory(path: string): boolean {
  return statSync(path, { throwIfNoEntry: false })?.isDirectory() === true;
}

async function importDirectories(paths: readonly string[], port: AdminPort): Promise<void> {
  const { StoppedNodeDirs } = await import('../../offline/offline.js');
  const dataDir = await StoppedNodeDirs.open(paths);
  const counts: Counts = { retained: 0, sessions: 0, entries: 0 };
  const progress = reportProgress(counts);
  try {
    const refusal = await firstRefusal(dataDir.records());
    if (refusal !== undefined)
      throw new ShoalError(
        'SHOAL_DATA_DIR_UNUSABLE',
        `${paths.join(', ')} cannot be imported because of ${refusal}`,
        {
          remedy: 'Nothing was changed. "shoalmq storage salvage" writes all other data into a backup.',
        },
      );
    await importRecords(port, dataDir.source, () => dataDir.records(), counts, complain);
  } finally {
    clearInterval(progress);
    await dataDir.close();
  }
  print(`${countsText(counts)} of ${paths.join(', ')} are taken over`);
}
