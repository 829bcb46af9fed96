-- A migration may start twice, so each statement can be repeated.
create table if not exists orders (id text primary key, created_at timestamptz not null default now());
alter table orders add column if not exists receipt_sent_at timestamptz;
