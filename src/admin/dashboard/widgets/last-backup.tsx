import type { VNode } from 'preact';
import { duration } from '../../../common/base/duration.js';
import { useLoad } from '../loading.js';
import { size, visible } from '../values/format.js';
import { Await, Badge, Card, Empty, Facts } from './layout.js';

export function LastBackup(): VNode {
  const backups = useLoad('GET /api/v1/backups', {});
  return (
    <Card title="Last backup" aside={backups.data?.isOverdue && <Badge tone="bad">overdue</Badge>}>
      <Await loaded={backups}>
        {({ last, ageMs = 0 }) =>
          last === undefined ? (
            <Empty title="No backup is recorded">
              Run <code>shoalmq backup --keep 7 FOLDER</code> on one node each night.
            </Empty>
          ) : (
            <Facts facts={{ Age: duration(ageMs), Size: size(last.bytes), File: visible(last.file) }} />
          )
        }
      </Await>
    </Card>
  );
}
