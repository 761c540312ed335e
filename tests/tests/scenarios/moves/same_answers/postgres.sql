-- Settings of the server, of a database and of a role.
alter system set timezone = 'Asia/Kolkata'
alter system set datestyle = 'SQL, DMY'
alter system set transform_null_equals = on
alter system set bytea_output = escape
alter system set default_transaction_isolation = 'repeatable read'
alter system set deadlock_timeout = '2s'
select pg_reload_conf()
alter database app set intervalstyle = iso_8601
alter database app set app.tenant = '1'
create role clerk login password 'well-known'
create role monitor login password 'well-known'
create role readers role clerk
alter role clerk set search_path = sales, public
comment on role clerk is 'the clerk''s \ rôle'
comment on database app is 'the shop'
revoke temporary on database app from public
grant create on database app to clerk
-- Rights on the objects of extensions and of the server.
create extension citext
create extension pg_buffercache
grant select on pg_buffercache to monitor
grant execute on function pg_buffercache_pages to monitor
revoke execute on function pg_sleep(float8) from public
create schema sales authorization shop
    create table items (id int generated always as identity primary key, name citext unique,
        price numeric check (price > 0), twice numeric generated always as (price * 2) stored,
        at timestamptz default '2020-01-01 00:00+00', tenant int default 1)
    create table orders (id int primary key, item int references items on delete cascade)
        partition by range (id)
    create table audit (id int primary key, what text)
    create view names as select name from items
    grant select, insert on items to readers
    grant select (id) on orders to readers
create table sales.early partition of sales.orders for values from (0) to (10)
alter table sales.early owner to shop
grant usage on schema sales to readers
insert into sales.items (name, price, tenant) values ('Tea', 1.50, 1), ('Rum', 9, 2)
insert into sales.orders values (1, 1), (2, 2)
alter table sales.items enable row level security
create policy own on sales.items using (tenant = current_setting('app.tenant')::int)
alter default privileges for role shop grant select on tables to readers
create function sales.audited() returns trigger language plpgsql security definer as
    'begin insert into sales.audit values (new.id, current_user); return new; end'
alter function sales.audited owner to shop
create trigger audited after insert on sales.orders for each row execute function sales.audited()
create function sales.clear() returns name language sql security definer as
    'truncate sales.audit; select current_user'
alter function sales.clear owner to shop
-- These belong to the superuser.
create view public.all_items as select id, price from sales.items
grant select, update on public.all_items to clerk
create materialized view public.total as select sum(price) from sales.items
grant select on public.total to clerk
create function public.no_drop() returns event_trigger language plpgsql as
    'begin raise sqlstate ''P0042''; end'
create event trigger no_drop on ddl_command_start when tag in ('DROP VIEW') execute function public.no_drop()
-- An archive, which only its owner may enter.
create database archive owner shop
revoke connect on database archive from public
\c archive
create table old (id int primary key)
alter table old owner to shop
insert into old values (1)
alter database archive set default_transaction_read_only = on
-- A database without tables.
\c postgres
create extension pg_trgm
grant execute on function pg_ls_waldir to monitor
-- workload
a shop app: select id, name, price, twice, at from sales.items where name = 'TEA'
a shop app: select null::int = null, '\x00ff'::bytea, interval '1 day', '01/02/2020'::date + 1
a shop app: select current_setting('transaction_isolation'), current_setting('deadlock_timeout')
a shop app: select shobj_description('clerk'::regrole, 'pg_authid'), shobj_description(oid, 'pg_database')
    from pg_database where datname = 'app'
a shop app: select has_database_privilege('clerk', 'archive', 'connect')
!a shop app: insert into sales.items (id, name) values (9, 'Gin')
!a shop app: update sales.items set price = 0
!a shop app: update sales.items set name = 'tea' where id = 2
!a shop app: insert into sales.orders values (3, 99)
!a shop app: insert into sales.orders values (10, 1)
!a shop app: drop view sales.names
a shop app: begin
a shop app: insert into sales.orders values (3, 1)
a shop app: select id, what from sales.audit
a shop app: delete from sales.items where id = 1
a shop app: select id from sales.orders
a shop app: create table sales.later (id int)
a shop app: select has_table_privilege('clerk', 'sales.later', 'select')
a shop app: rollback
b clerk app: select name from items
b clerk app: select id from orders order by 1
b clerk app: select sum from total
!b clerk app: select item from orders
!b clerk app: insert into items (id, name, tenant) overriding system value values (9, 'Gin', 2)
!b clerk app: create temporary table scratch (id int)
!b clerk app: select pg_sleep(0)
!b clerk app: select count(*) from pg_buffercache
b clerk app: begin
b clerk app: select clear()
b clerk app: update all_items set price = 3 where id = 2 returning price
b clerk app: create schema of_clerk
b clerk app: rollback
c monitor app: select count(*) > 0 from pg_buffercache
d monitor postgres: select count(*) > 0, similarity('tea', 'team') from pg_ls_waldir()
e shop archive: select id from old
!e shop archive: delete from old
