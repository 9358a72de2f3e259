import { existsSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { nonLiteralLines, parseAcl } from '../../../broker/auth/acl-file.js';
import { parsePasswords, passwordLine } from '../../../broker/auth/credentials.js';
import { type Config, loadConfig, nest } from '../../../broker/config/config.js';
import { factsOf } from '../../../broker/config/keys.js';
import { authOf, listenersOf } from '../../../broker/config/listeners.js';
import { usableMemoryBytesOf } from '../../../broker/config/memory.js';
import { type Translation, translate } from '../../../broker/config/mosquitto.js';
import { type ConfFile, isSessionOf, parseMosquittoConf } from '../../../broker/config/mosquitto-conf.js';
import type { DynamicSecurity } from '../../../broker/config/mosquitto-dynsec.js';
import { assertSecure } from '../../../broker/config/security.js';
import { writableValue } from '../../../broker/config/sources.js';
import { yaml } from '../../../broker/config/yaml-syntax.js';
import { authoritiesWithoutList } from '../../../broker/transport/io/tls/tls-lifetimes.js';
import { ShoalError } from '../../../common/base/errors.js';
import { writeDurably } from '../../../common/base/io/durable-file.js';
import { withHome } from '../../../common/base/io/written-file.js';
import { UNREAD_REMEDY, writtenLines, writtenText } from '../../../common/base/written-text.js';
import { createLog } from '../../node/process/log.js';
import { isMosquittoDb, type MosquittoDb, readMosquittoDb } from '../../offline/mosquitto-db.js';
import { print } from '../node-requests.js';
import { complain } from '../report.js';
import { Progress } from '../state/progress.js';
import { checkAddress, interfaceAddresses } from './import-addresses.js';

/** Runs `shoalmq import` for a mosquitto.conf or a mosquitto.db. */

export interface MosquittoOptions {
  /** The configuration file to write. */
  readonly output: string;
  readonly force: boolean;
  /** The configuration with which a mosquitto.db alone is imported. */
  readonly config: string | undefined;
  /** The arguments of `--set`. */
  readonly set: readonly string[];
  readonly dataDir: string;
  /** If true, `dataDir` overrides the directory of `config`. */
  readonly isDataDirGiven: boolean;
}

const SET_DATA_DIR = 'node.dataDir=';

type Findings = Pick<Translation, 'problems' | 'notes'>;

/** Imports the file and prints the findings. The exit code is 1 if there is a problem. */
export async function importFromMosquitto(file: string, options: MosquittoOptions): Promise<void> {
  const bytes = readBytes(file);
  const { problems, notes } = isMosquittoDb(bytes)
    ? await importDatabaseAlone(readMosquittoDb(bytes, file), options)
    : await importConf({ file, text: writtenText(bytes) }, options);
  for (const line of linesOf({ problems, notes })) print(line);
  if (problems.length === 0) return;
  complain('the import is incomplete: resolve the problems above before clients depend on this broker');
  process.exitCode = 1;
}

function linesOf({ problems, notes }: Findings): string[] {
  const list = (title: string, texts: readonly string[]) =>
    texts.length === 0
      ? []
      : [title, ...[...new Set(texts)].map(text => `- ${text.replace(/\p{Cc}/gu, ' ')}`)];
  return [...list('Notes:', notes), ...list('Problems:', problems)];
}

async function importDatabaseAlone(found: MosquittoDb, options: MosquittoOptions): Promise<Findings> {
  const { config: file, set, dataDir, isDataDirGiven } = options;
  const values = isDataDirGiven ? { 'node.dataDir': dataDir } : {};
  const findings: Findings = { problems: [], notes: [] };
  // Without the mosquitto.conf, only the default prefix of their client ids identifies bridges.
  const isBridge = (clientId: string) => clientId.startsWith('local.');
  await importDatabase(found, loadConfig({ file, set, env: {}, values }), isBridge, findings);
  return findings;
}

async function importConf(main: ConfFile, options: MosquittoOptions): Promise<Findings> {
  const { output, force, set, isDataDirGiven } = options;
  const setDir = set.findLast(entry => entry.startsWith(SET_DATA_DIR))?.slice(SET_DATA_DIR.length);
  const dataDir = isDataDirGiven ? options.dataDir : (setDir ?? options.dataDir);
  if (set.some(entry => !entry.startsWith(SET_DATA_DIR)))
    complain(`with a mosquitto.conf, --set takes only node.dataDir; write the other keys into ${output}`);
  const conf = parseMosquittoConf(main, readFolder);
  if (existsSync(output) && !force)
    throw new ShoalError('SHOAL_CONFIG_INVALID', `${output} exists already`, {
      remedy: 'Name another file with --output, or overwrite this one with --force.',
    });
  const result = translate(
    conf,
    { faults: fileErrors, read: readIfPossible, withoutRevocationList },
    { memoryBytes: usableMemoryBytesOf('auto'), interfaces: interfaceAddresses() },
  );
  const { problems } = result;
  const settings = new Map([['node.dataDir', dataDir], ...result.settings]);
  // A service manager starts the broker in another directory.
  for (const [key, path] of settings)
    if (factsOf(key).holds === 'path') settings.set(key, resolve(withHome(String(path))));
  await attempt(problems, `${output} cannot start as it is`, () => checkStart(settings, result));
  const { dynamicSecurity } = result;
  if (dynamicSecurity !== undefined)
    await attempt(problems, 'the users of dynamic security are not imported', () =>
      importUsers(dynamicSecurity, String(settings.get('node.dataDir')), result),
    );
  const { database, bridges } = conf;
  if (database !== undefined && !existsSync(database))
    problems.push(
      `${database} does not exist, so no session or retained message is imported; if it is elsewhere, as with a container, run "shoalmq import PATH/mosquitto.db --config ${output}"`,
    );
  await writeOutput(output, yamlOf(main.file, settings, result));
  print(`${output} is written`);
  if (database === undefined || !existsSync(database)) return result;
  await attempt(problems, `${database} is not imported`, async () => {
    const found = readMosquittoDb(readBytes(database), database);
    // The data is imported even if the listeners need the operator's attention, so only these keys are loaded.
    const needed = [...settings].filter(([key]) =>
      /^(node|limits|features|log)\.|^auth\.passwordFile$/.test(key),
    );
    const config = loadConfig({ set: [], env: {}, values: Object.fromEntries(needed) });
    await importDatabase(found, config, id => bridges.some(bridge => isSessionOf(bridge, id)), result);
  });
  return result;
}

/** Runs a step of the import, and records its failure as a problem so that the other findings are still reported. */
async function attempt(problems: string[], failure: string, step: () => Promise<void>): Promise<void> {
  try {
    await step();
  } catch (error) {
    if (!(error instanceof ShoalError)) throw error;
    problems.push(`${failure}: ${error.message}. ${error.remedy}`);
  }
}

function readBytes(file: string): Buffer {
  try {
    return readFileSync(file);
  } catch (cause) {
    throw new ShoalError('SHOAL_CONFIG_UNREADABLE', `cannot read ${file}: ${(cause as Error).message}`, {
      cause,
      remedy: UNREAD_REMEDY,
    });
  }
}

function readText(file: string): string {
  return writtenText(readBytes(file));
}

function readIfPossible(file: string): string | undefined {
  try {
    return readText(file);
  } catch {
    return undefined;
  }
}

function readFolder(folder: string): ConfFile[] | undefined {
  let names: string[];
  try {
    names = readdirSync(folder);
  } catch {
    return undefined;
  }
  const files = names.filter(name => /.\.conf$/.test(name)).map(name => join(folder, name));
  return files.map(file => ({ file, text: readText(file) }));
}

/** Returns the entries of a file that allow more here than in mosquitto. `checkStart` reports an unusable file. */
function fileErrors(kind: 'password' | 'acl', file: string): string[] {
  const error = 'mosquitto takes quotes, comments and decomposed accents literally, and ShoalMQ does not';
  try {
    const text = readText(file);
    if (kind === 'acl') return nonLiteralLines(text).map(line => `${file} line ${line}: ${error}`);
    const literal = new Set(Array.from(writtenLines(text), ({ line }) => passwordLine(line)?.login));
    const others = [...parsePasswords(text, file).keys()].filter(login => !literal.has(login));
    return others.map(login => `${file} would admit the user ${login}: ${error}`);
  } catch (error) {
    if (error instanceof ShoalError) return [];
    throw error;
  }
}

/** `checkStart` reports a file that cannot be read. */
function withoutRevocationList(caFile: string, crlFile: string): string[] {
  const [authorities, lists] = [readIfPossible(caFile), readIfPossible(crlFile)];
  return authorities === undefined || lists === undefined ? [] : authoritiesWithoutList(authorities, lists);
}

/** Throws the error with which a node would refuse the settings, and adds findings on the password and ACL files. */
async function checkStart(
  settings: ReadonlyMap<string, unknown>,
  { problems, notes }: Findings,
): Promise<void> {
  const config = loadConfig({ set: [], env: {}, values: Object.fromEntries(settings) });
  if (listenersOf(config).length === 0) problems.push('no listener is open, so no client can connect');
  for (const listener of listenersOf(config)) await checkAddress(listener, { problems, notes });
  assertSecure(config);
  const auths = [config.auth, ...listenersOf(config).map(listener => authOf(config, listener))];
  const filesOf = (key: 'passwordFile' | 'aclFile') => new Set(auths.flatMap(auth => auth[key] ?? []));
  for (const file of filesOf('passwordFile'))
    for (const login of parsePasswords(readText(file), file).keys())
      if (login.indexOf('/') > 0)
        problems.push(
          `${file}: ${login} is a user of the tenant ${login.split('/', 1)[0]} here, and shares no topics with other tenants`,
        );
  for (const file of filesOf('aclFile')) notes.push(...parseAcl(readText(file), file).notes);
  const { checkListenerFiles } = await import('../../node/threads/listeners.js');
  await checkListenerFiles(config, warning => notes.push(warning));
}

function yamlOf(file: string, settings: ReadonlyMap<string, unknown>, findings: Findings): string {
  const values = new Map([...settings].map(([key, value]) => [key, { value: writableValue(key, value) }]));
  const head = [`Made from ${JSON.stringify(resolve(file))} by "shoalmq import".`, ...linesOf(findings)];
  return `${head.map(line => `# ${line}\n`).join('')}\n${yaml().stringify(nest(values))}`;
}

async function writeOutput(file: string, text: string): Promise<void> {
  try {
    // The file may hold the password of a bridge.
    const mode = /^ +password:/m.test(text) ? 0o600 : 0o666;
    // An existing file is overwritten in place, because it may be a link, a device, or mounted into a container.
    if (existsSync(file)) writeFileSync(file, text, { flush: statSync(file).isFile() });
    else await writeDurably(file, text, { mode });
  } catch (cause) {
    throw new ShoalError('SHOAL_CONFIG_INVALID', `cannot write ${file}: ${(cause as Error).message}`, {
      cause,
      remedy: 'Name a file in a writable folder with --output.',
    });
  }
}

async function importUsers(
  found: DynamicSecurity,
  dataDir: string,
  { problems, notes }: Findings,
): Promise<void> {
  const { importDynamicSecurity } = await import('../../offline/dynsec-import.js');
  const others = await importDynamicSecurity(
    found,
    dataDir,
    createLog({ level: 'warn', format: 'auto' }, 'import'),
  );
  for (const other of others) problems.push(`${dataDir} also has ${other}, unknown to mosquitto`);
  notes.push(
    '"shoalmq users" and "shoalmq acl" replace mosquitto_ctrl; each user has the ACLs of its roles as its own rules',
  );
  print(`${found.users.length} users with their rules are in ${dataDir}`);
}

async function importDatabase(
  found: MosquittoDb,
  config: Config,
  isBridge: (clientId: string) => boolean,
  { problems, notes }: Findings,
): Promise<void> {
  const { importMosquitto } = await import('../../offline/mosquitto-import.js');
  const counts = { retained: 0, sessions: 0 };
  const log = createLog(config.log, 'import');
  const { left, bridges } = await Progress.during(progress => {
    progress.begin('storing');
    return importMosquitto(found, { config, log, isBridge, counts, onWritten: bytes => progress.add(bytes) });
  });
  for (const item of left) problems.push(`${item} is left out`);
  for (const id of bridges)
    notes.push(`the session ${id} is left out, because it belongs to a bridge of mosquitto`);
  print(`${counts.retained} retained messages and ${counts.sessions} sessions are in ${config.node.dataDir}`);
}
