import { statSync } from 'node:fs';
import type { Command } from 'commander';
import type { AdminPort } from '../../../admin/api/io/client.js';
import { ShoalError } from '../../../common/base/errors.js';
import type { StateRecord } from '../../../common/contract/state.js';
import { type NodeRequestOptions, portOf, print, withNodeOptions } from '../node-requests.js';
import { Contents, countsText } from '../state/contents.js';
import { examineTarget, type LoadOptions, load, withLoadOptions } from '../state/load.js';
import { Progress } from '../state/progress.js';
import { StreamCheck } from '../state/restorable.js';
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

interface ImportOptions extends NodeRequestOptions, LoadOptions {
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
  withLoadOptions(withNodeOptions(command))
    .option('-o, --output <file>', 'from mosquitto: configuration to write', 'shoalmq.yaml')
    .option('--data-dir <directory>', 'from mosquitto: node.dataDir of the new configuration', './data')
    .option('--force', 'overwrite an existing configuration')
    .addHelpText('after', HELP)
    .action((file: string, more: string[], options: ImportOptions) => {
      if (isDirectory(file)) return importDirectories([file, ...more], portOf(options), options);
      if (options.pauseBridges) command.error('error: --pause-bridges applies only to data directories');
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

async function importDirectories(
  paths: readonly string[],
  port: AdminPort,
  options: LoadOptions,
): Promise<void> {
  const { StoppedNodeDirs } = await import('../../offline/offline.js');
  const where = paths.join(', ');
  const dataDir = await Progress.during(progress => StoppedNodeDirs.open(paths, progress.of));
  try {
    const read = () => dataDir.records();
    const contents = await Progress.during(async progress => checkRecords(where, read(), progress));
    const source = { id: dataDir.source, contents, isMerged: true, read };
    const target = await examineTarget(port, source);
    if (target.earlier === 'finished')
      return print(`Nothing was changed, because the cluster has imported ${where} before.`);
    const { taken, notes } = await load(port, source, target, options);
    print(`${countsText(taken)} of ${where} are taken over`);
    for (const note of notes) print(note);
  } finally {
    await dataDir.close();
  }
}

function checkRecords(where: string, records: Iterable<StateRecord>, progress: Progress): Contents {
  const check = new StreamCheck();
  const contents = new Contents();
  progress.begin('checking the records');
  for (const record of records) {
    const refusal = check.refusalOf(record);
    if (refusal !== undefined)
      throw new ShoalError('SHOAL_DATA_DIR_UNUSABLE', `${where} cannot be imported because of ${refusal}`, {
        remedy: 'Nothing was changed. "shoalmq storage salvage" writes all other data into a backup.',
      });
    contents.add(record);
    progress.add(record.body.length);
  }
  return contents;
}
