import { existsSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import type { Command } from 'commander';
import type { AdminPort } from '../../admin/io/client.js';
import { ShoalError } from '../../base/errors.js';
import { readWrittenSync } from '../../base/io/written-file.js';
import { UNREAD_REMEDY, writtenText } from '../../base/written-text.js';
import { type Config, loadConfig, nest } from '../../config/config.js';
import { readDirectives, type Translation, translate } from '../../config/mosquitto.js';
import { yaml } from '../../config/sources.js';
import { isMosquittoDb, type MosquittoDb, readMosquittoDb } from '../../node/migrate/mosquitto-db.js';
import { createLog } from '../../node/process/log.js';
import { parseAcl } from '../../plugin/acl-file.js';
import { parsePasswords } from '../../plugin/credentials.js';
import { type AskingOptions, asking, type ConfigReader, portOf, print } from '../asking.js';
import { complain } from '../report.js';
import type { Counts } from '../state/backup-file.js';
import { importRecords } from '../state/cluster-state.js';
import { countsText, reportProgress } from './backup.js';

const FILE_BYTES_MAX = 256 * 1024 * 1024;

const HELP = `
From mosquitto:

  $ shoalmq import /etc/mosquitto/mosquitto.conf     # writes shoalmq.yaml, imports mosquitto.db
  $ shoalmq start --config shoalmq.yaml

Stop mosquitto first: it writes its database when it ends. Its files are not changed. Every line of mosquitto.conf that
has no match is listed, also in shoalmq.yaml. Password and ACL files are used where they are. The file can also be a
mosquitto.db alone.

From a ShoalMQ node that does not run, into a running one and its cluster:

  $ shoalmq import /var/lib/old-node --set node.dataDir=/var/lib/shoalmq

The folder is that node's data directory, of this release or an older one, and is not changed. The cluster keeps the data
that it already has: an existing session only gains the imported queued messages that match its subscriptions.`;

interface ImportOptions extends AskingOptions {
  output: string;
  dataDir: string;
  force?: true;
}

export function addImportCommand(program: Command, reader: ConfigReader): void {
  const command = program
    .command('import <file>')
    .description(
      'import the configuration and data of mosquitto, or the data directory of another ShoalMQ node',
    );
  asking(command, reader)
    .option('-o, --output <file>', 'from mosquitto: configuration to write', 'shoalmq.yaml')
    .option('--data-dir <directory>', 'from mosquitto: node.dataDir of the new configuration', './data')
    .option('--force', 'overwrite an existing configuration')
    .addHelpText('after', HELP)
    .action((file: string, options: ImportOptions) =>
      isDirectory(file) ? importDirectory(file, portOf(options, reader)) : importFile(file, options),
    );
}

function isDirectory(path: string): boolean {
  return statSync(path, { throwIfNoEntry: false })?.isDirectory() === true;
}

async function importDirectory(path: string, port: AdminPort): Promise<void> {
  const { StoppedNodeDir } = await import('../../node/migrate/data-dir.js');
  const dataDir = await StoppedNodeDir.open(path);
  const counts: Counts = { retained: 0, sessions: 0, entries: 0 };
  const progress = reportProgress(counts);
  try {
    await importRecords(port, dataDir.source, dataDir.records(), counts, complain);
  } finally {
    clearInterval(progress);
    await dataDir.close();
  }
  print(`${countsText(counts)} of ${path} are taken over`);
}

async function importFile(file: string, options: ImportOptions): Promise<void> {
  const bytes = readBytes(file);
  if (isMosquittoDb(bytes)) {
    const config = loadConfig({ set: [`node.dataDir=${options.dataDir}`], env: {} });
    print(await importDatabase(readMosquittoDb(bytes, file), config));
    return;
  }
  if (existsSync(options.output) && !options.force)
    throw new ShoalError('SHOAL_CONFIG_INVALID', `${options.output} exists already`, {
      remedy: 'Name another file with --output, or overwrite this one with --force.',
    });
  const { settings, notes, database } = translate(readDirectives(file, writtenText(bytes), readFolder));
  const all = new Map([['node.dataDir', options.dataDir], ...settings]);
  const remarks = [...notes, ...examineUsers(settings)];
  writeFileSync(options.output, yamlOf(file, all, remarks));
  print(`${options.output} is written`);
  const config = check(options.output, remarks);
  for (const remark of remarks) print(`- ${remark}`);
  if (config === undefined || database === undefined || !existsSync(database)) return;
  print(await importDatabase(readMosquittoDb(readBytes(database), database), config));
}

function readBytes(file: string): Buffer {
  try {
    return readFileSync(file);
  } catch (cause) {
    const reason = cause instanceof Error ? cause.message : String(cause);
    throw new ShoalError('SHOAL_CONFIG_UNREADABLE', `cannot read ${file}: ${reason}`, {
      cause,
      remedy: UNREAD_REMEDY,
    });
  }
}

function readFolder(folder: string): { file: string; text: string }[] {
  if (!existsSync(folder)) return [];
  const files = readdirSync(folder).filter(name => name.endsWith('.conf'));
  return files.sort().map(name => {
    const file = join(folder, name);
    return { file, text: writtenText(readBytes(file)) };
  });
}

/** Returns remarks on the entries of the password and ACL files that this broker reads differently or not at all. */
function examineUsers(settings: Translation['settings']): string[] {
  const remarks: string[] = [];
  const examine = (key: string, read: (text: string, file: string) => Iterable<string>) => {
    const file = settings.get(key) as string | undefined;
    if (file === undefined) return;
    try {
      for (const name of read(readWrittenSync(file, FILE_BYTES_MAX), file))
        if (name.indexOf('/') > 0)
          remarks.push(
            `${file}: ${name} is a user of the tenant ${name.slice(0, name.indexOf('/'))}, whose topics are its own`,
          );
    } catch (error) {
      remarks.push(error instanceof ShoalError ? `${error.message}. ${error.remedy}` : String(error));
    }
  };
  examine('auth.passwordFile', (text, file) => parsePasswords(text, file).keys());
  examine('auth.aclFile', (text, file) => {
    const { users, notes } = parseAcl(text, file);
    remarks.push(...notes);
    return users.keys();
  });
  return [...new Set(remarks)];
}

function yamlOf(file: string, settings: ReadonlyMap<string, unknown>, remarks: readonly string[]): string {
  const values = new Map([...settings].map(([key, value]) => [key, { value }] as const));
  const head = [`Made from ${resolve(file)} by "shoalmq import".`, ...remarks.map(remark => `- ${remark}`)];
  return `${head.map(line => `# ${line}\n`).join('')}\n${yaml().stringify(nest(values))}`;
}

/** Loads the written configuration. If a node would refuse it, this adds a remark and returns undefined. */
function check(file: string, remarks: string[]): Config | undefined {
  try {
    return loadConfig({ file, set: [], env: {} });
  } catch (error) {
    if (!(error instanceof ShoalError)) throw error;
    remarks.push(`${error.message}. ${error.remedy}`);
    return undefined;
  }
}

async function importDatabase(found: MosquittoDb, config: Config): Promise<string> {
  const { importMosquitto } = await import('../../node/migrate/mosquitto-import.js');
  const { sessions, retained, left } = await importMosquitto(found, config, createLog(config.log, 'import'));
  const counts = `${retained} retained messages and ${sessions} sessions are in ${config.node.dataDir}`;
  return left.length === 0 ? counts : `${counts}; left out: ${left.join('; ')}`;
}
