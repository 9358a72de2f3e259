import { execFile, execFileSync } from 'node:child_process';
import {
  appendFileSync,
  chmodSync,
  chownSync,
  copyFileSync,
  existsSync,
  mkdtempSync,
  readdirSync,
  realpathSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import pg from 'pg';
import type { SinkRecord } from '../../../../src/integrations/connector/sink-record.js';
import { freePort } from '../../e2e/broker.js';
import type { Certificates } from '../../e2e/certificates.js';
import type { SinkTarget } from '../../e2e/http-target.js';
import { findProgram, lacks } from '../../requirements.js';

/** Debian keeps the server's programs off the PATH. */
const DEBIAN = '/usr/lib/postgresql';
const PG_CTL =
  findProgram('pg_ctl') ??
  (existsSync(DEBIAN) ? readdirSync(DEBIAN) : [])
    .map(version => join(DEBIAN, version, 'bin/pg_ctl'))
    .find(existsSync);

export const lacksPostgres = () => lacks(PG_CTL === undefined ? 'install postgresql to run them' : undefined);

/** The server refuses to run as root. */
function owner(): { uid: number; gid: number } | undefined {
  const id = (flag: string) => Number(execFileSync('id', [flag, 'nobody'], { encoding: 'utf8' }));
  return process.getuid?.() === 0 ? { uid: id('-u'), gid: id('-g') } : undefined;
}

/** The user `shoal` owns the database `iot` and needs no password. All other users need TLS and SCRAM. */
export class Postgres implements SinkTarget {
  port = 0;
  private readonly certificates: Certificates | undefined;
  private folder = '';

  constructor(certificates?: Certificates) {
    this.certificates = certificates;
  }

  async start(): Promise<void> {
    const isNew = this.folder === '';
    if (isNew) await this.create();
    await this.control('start', '-w', '-l', join(this.folder, 'log'));
    if (isNew) await this.query('create database iot', [], 'postgres');
  }

  /** An immediate stop writes no checkpoint, so the next start recovers as after a crash. */
  async kill(): Promise<void> {
    if (existsSync(join(this.folder, 'postmaster.pid'))) await this.control('stop', '-m', 'immediate');
  }

  async remove(): Promise<void> {
    await this.kill();
    rmSync(this.folder, { recursive: true, force: true });
  }

  /** Brings the server to its stop before a wraparound. The prepared transaction `forgotten` keeps autovacuum from ending that. */
  async useUpTransactionIds(): Promise<void> {
    await this.query("begin; select txid_current(); prepare transaction 'forgotten'");
    await this.control('stop');
    // A file of pg_xact has the states of 2 ** 20 transactions, with two bits for each.
    const states = join(this.folder, 'pg_xact', '07FF');
    writeFileSync(states, Buffer.alloc(2 ** 18));
    chmodSync(states, 0o666);
    await this.run('pg_resetwal', '-x', String(0x7ff * 2 ** 20));
    await this.start();
  }

  settings(name: string): { readonly url: string; readonly table: string } {
    return { url: `postgres://shoal@127.0.0.1:${this.port}/iot`, table: name };
  }

  async read(name: string): Promise<SinkRecord[]> {
    const rows = await this.query(`select * from ${name} order by xmin::text::int8, ctid`);
    return rows.map(({ payload_json, timestamp, ...row }) => ({ ...row, timestamp: timestamp.getTime() }));
  }

  async query(text: string, values: unknown[] = [], database = 'iot') {
    const client = new pg.Client({ host: '127.0.0.1', port: this.port, user: 'shoal', database });
    await client.connect();
    return (await client.query(text, values).finally(() => client.end())).rows;
  }

  private async create(): Promise<void> {
    const { certificates } = this;
    const ids = owner();
    const folder = (this.folder = mkdtempSync(join(tmpdir(), 'shoalmq-postgres-')));
    this.port = await freePort();
    if (ids) chownSync(folder, ids.uid, ids.gid);
    await this.control('init', '-o', '-U shoal -A trust -E UTF8 --locale=C --no-sync');
    const settings = `port = ${this.port}\nlisten_addresses = '127.0.0.1'\nunix_socket_directories = ''\nmax_prepared_transactions = 1\nautovacuum_naptime = 1\nssl = ${certificates !== undefined}\n`;
    appendFileSync(join(folder, 'postgresql.conf'), settings);
    writeFileSync(
      join(folder, 'pg_hba.conf'),
      'host all shoal all trust\nhostssl all all all scram-sha-256\n',
    );
    if (certificates === undefined) return;
    for (const [name, from] of Object.entries({
      'server.crt': certificates.certFile,
      'server.key': certificates.keyFile,
    })) {
      copyFileSync(from, join(folder, name));
      chmodSync(join(folder, name), 0o600);
      if (ids) chownSync(join(folder, name), ids.uid, ids.gid);
    }
  }

  private control(...args: string[]) {
    return this.run('pg_ctl', ...args);
  }

  private run(program: string, ...args: string[]) {
    return promisify(execFile)(join(dirname(realpathSync(PG_CTL!)), program), ['-D', this.folder, ...args], {
      ...owner(),
      cwd: tmpdir(),
    });
  }
}
