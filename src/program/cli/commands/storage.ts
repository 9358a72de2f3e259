import { mkdtempSync, rmSync } from 'node:fs';
import type { Command } from 'commander';
import { clean } from '../../../admin/control/finding.js';
import type { Config } from '../../../broker/config/config.js';
import { ByteWriter } from '../../../common/base/bytes.js';
import { progressEvery } from '../../../common/base/progress.js';
import { type StateRecord, writeRecord } from '../../../common/contract/state.js';
import { PAGE_BYTES } from '../../../storage/kv/io/page-size.js';
import { type ConfigOptions, configOf, print, withConfig } from '../node-requests.js';
import { BackupWriter } from '../state/backup-file.js';
import { Contents, countsText, isLastBackup } from '../state/contents.js';
import { Progress } from '../state/progress.js';
import { checkRestorable, StreamCheck } from '../state/restorable.js';

const COMPACT_HELP = `
  $ shoalmq storage compact --config shoalmq.yaml

Stop the node first. The disk needs room for a copy of the data in use. An interrupted command loses nothing.`;

const SALVAGE_HELP = `
  $ shoalmq storage salvage saved.backup --config shoalmq.yaml

The command prints a line for each damage, and changes no stored data. Afterwards move the data directory away, start the
node, and run "shoalmq restore saved.backup". The file's disk needs room for two copies of the data.

A node whose ranges have replicas on other nodes needs no salvage: start it with an empty directory.

Exit code 0: the file is written, even if something is lost. 1: it is not; a line says why.`;

const WRITE_BYTES = 256 * 1024;

export function addStorageCommands(program: Command): void {
  const storage = program.command('storage').description('compact or salvage the data directory of a node');
  withConfig(
    storage.command('compact').description('give the unused space of the data files back to the disk'),
  )
    .addHelpText('after', COMPACT_HELP)
    .action((options: ConfigOptions) => compact(configOf(options)));
  withConfig(
    storage
      .command('salvage <file>')
      .description('write all that is readable in a damaged directory into a backup'),
  )
    .addHelpText('after', SALVAGE_HELP)
    .action((file: string, options: ConfigOptions) => salvageInto(file, configOf(options).node.dataDir));
}

async function compact({ node: { dataDir }, storage }: Config): Promise<void> {
  const { databasesOfStopped } = await import('../../offline/offline.js');
  const { DataDir } = await import('../../../storage/kv/io/data-dir.js');
  const { compactDatabase } = await import('../../../storage/kv/io/rewrite.js');
  const paths = (await databasesOfStopped(dataDir)).flat();
  const inMib = (bytes: number) => `${(bytes / 2 ** 20).toFixed(1)} MiB`;
  const lock = new DataDir(dataDir);
  try {
    for (const path of paths) {
      const progressOf = (step: string) =>
        progressEvery(
          () => performance.now(),
          text => process.stderr.write(`${path}: ${text} ${step}\n`),
        );
      const { beforeBytes, afterBytes } = await compactDatabase(path, progressOf, PAGE_BYTES[storage.pages]);
      print(`${path} had ${inMib(beforeBytes)}, and has ${inMib(afterBytes)} now`);
    }
  } finally {
    lock.close();
  }
}

async function salvageInto(file: string, dataDir: string): Promise<void> {
  const { salvage } = await import('../../offline/salvage.js');
  const contents = new Contents();
  let isDamaged = false;
  let isVerified = true;
  const report = {
    damaged: (words: string): void => {
      isDamaged = true;
      print(clean(words));
    },
    unverified: (words: string): void => {
      isVerified = false;
      print(clean(words));
    },
  };
  const writer = await BackupWriter.create(file);
  const work = mkdtempSync(`${file}.work-`);
  try {
    await Progress.during(async progress => {
      const save = async (records: Iterable<StateRecord>) => {
        for (const piece of intactPieces(records, contents, progress, report.damaged))
          await writer.defer(piece);
      };
      await salvage(dataDir, work, report, save, progress.of);
      await writer.writeDeferred(progress);
      const lacks = isDamaged ? [`what was damaged in ${dataDir}`] : [];
      await writer.finish(contents.counts, lacks, part => checkRestorable(part, progress));
    });
  } finally {
    rmSync(work, { recursive: true });
    await writer.close();
  }
  const verdict = isVerified ? '; no damage was found' : '; all that could be checked is intact';
  print(`${file} has ${countsText(contents.counts)}${isDamaged ? '' : verdict}`);
}

/** Yields the records that can be restored in pieces, and adds them to `contents`. */
function* intactPieces(
  records: Iterable<StateRecord>,
  contents: Contents,
  progress: Progress,
  damaged: (words: string) => void,
): Generator<Uint8Array> {
  const piece = new ByteWriter();
  const check = new StreamCheck();
  progress.begin('reading');
  for (const record of records) {
    const refusal = check.refusalOf(record);
    progress.add(record.body.length);
    if (refusal !== undefined) damaged(`a damaged record is lost: ${refusal}`);
    else if (!isLastBackup(record)) {
      contents.add(record);
      if (writeRecord(piece, record).length >= WRITE_BYTES) yield piece.take();
    }
  }
  yield piece.take();
}
