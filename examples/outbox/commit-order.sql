-- Optional, after outbox.sql: tasks of overlapping transactions get the order of their commits.
-- The price: transactions that enqueue commit one at a time, each with its own sync of the disk.
-- To remove it: drop function outbox_assign_position cascade;

-- Transactions can commit in another order than they insert. So each row gets its final position
-- during the commit, under a lock that lasts until the row is visible.
create function outbox_assign_position() returns trigger language plpgsql
-- The table is mostly empty, so PostgreSQL would scan all of it for each row. That makes large
-- commits slow, and lets serializable transactions conflict.
set enable_seqscan = off
set search_path from current
as $$
begin
  perform pg_advisory_xact_lock(tg_relid::bigint);
  update outbox set position = default where position = new.position;
  return null;
end $$;

create constraint trigger commit_order after insert on outbox
  initially deferred for each row execute function outbox_assign_position();
