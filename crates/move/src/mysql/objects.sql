-- The objects of a server, for catalog.rs. USERS(column) stands for the condition for the users' databases,
-- ACCOUNT for an account's name, and COMPARED for the accounts that move. Where a query takes all columns, a
-- later version's are compared too.
--- database
select schema_name, default_collation_name from information_schema.schemata where USERS(schema_name)
--- table
select concat(table_schema, '.', table_name), table_type, engine, table_collation, table_comment
from information_schema.tables where USERS(table_schema) and table_type <> 'VIEW'
--- column
select concat(table_schema, '.', table_name, '.', column_name), concat(table_schema, '.', table_name) parent,
    ordinal_position, is_nullable, collation_name, column_comment,
    trim(replace(extra, 'DEFAULT_GENERATED', '')) extra,
    if(data_type rlike '^((tiny|small|medium|big)?int|year)$',
        concat(data_type, column_type like '%unsigned%', column_type like '%zerofill%'), column_type) type,
    if(extra like 'DEFAULT_GENERATED%' and column_default not like 'CURRENT_TIMESTAMP%',
        '', column_default) `default`,
    if(extra like 'DEFAULT_GENERATED%' and column_default not like 'CURRENT_TIMESTAMP%',
        column_default, generation_expression) definition
from information_schema.columns where USERS(table_schema)
--- index
select concat(table_schema, '.', table_name, '.', index_name, ', column ', seq_in_index),
    concat(table_schema, '.', table_name) parent, non_unique, column_name, collation, sub_part, index_type
    /*!80013 , is_visible, expression definition */ /*M!100600 , ignored */
from information_schema.statistics where USERS(table_schema)
--- foreign key
select concat(constraint_schema, '.', table_name, '.', constraint_name),
    replace(update_rule, 'NO ACTION', 'RESTRICT') on_update,
    replace(delete_rule, 'NO ACTION', 'RESTRICT') on_delete
from information_schema.referential_constraints where USERS(constraint_schema)
--- reference of
select concat(table_schema, '.', table_name, '.', column_name, ' in ', constraint_name),
    referenced_table_schema, referenced_table_name, referenced_column_name
from information_schema.key_column_usage where USERS(table_schema) and referenced_table_name is not null
--- check
select concat(constraint_schema, '.', /*M! table_name, '.', */ constraint_name), check_clause definition
    /*!80016 , enforced */
from information_schema.check_constraints
    /*!80016 join information_schema.table_constraints using (constraint_schema, constraint_name) */
where USERS(constraint_schema)
--- partition
select concat_ws('.', table_schema, table_name, partition_name, subpartition_name),
    concat(table_schema, '.', table_name) parent, partition_method, partition_description,
    partition_expression definition
from information_schema.partitions where USERS(table_schema) and partition_name is not null
--- view
select concat(table_schema, '.', table_name), view_definition definition, check_option, definer, security_type
from information_schema.views where USERS(table_schema)
--- routine
select concat(routine_schema, '.', routine_name, ' (', lower(routine_type), ')'), routine_definition body,
    data_type, is_deterministic, sql_data_access, security_type, sql_mode, routine_comment, definer
from information_schema.routines where USERS(routine_schema)
--- parameter
select concat(specific_schema, '.', specific_name, '.', parameter_name, ' (', lower(routine_type), ')'),
    ordinal_position, parameter_mode, data_type, numeric_scale
from information_schema.parameters where USERS(specific_schema) and ordinal_position > 0
--- trigger
select concat(trigger_schema, '.', trigger_name), event_manipulation, event_object_table, action_order,
    action_timing, trim(trailing ';' from action_statement) body, sql_mode, definer
from information_schema.triggers where USERS(trigger_schema)
--- event
select concat(event_schema, '.', event_name), definer, event_definition body, execute_at, interval_value,
    interval_field, sql_mode, starts, ends, on_completion
from information_schema.events where USERS(event_schema)
--- account
select ACCOUNT, u.* from mysql.user u where COMPARED and user not in ('app', 'PUBLIC')
--- login of
select ACCOUNT, plugin, authentication_string password, ssl_type, x509_subject, max_user_connections,
    password_expired, false /*!50706 or account_locked = 'Y' */ /*M!100402 or (select
    coalesce(json_value(priv, '$.account_locked'), 0) in ('1', 'true') from mysql.global_priv g
    where (g.user, g.host) = (u.user, u.host)) */ `lock`
from mysql.user u where COMPARED and user <> 'app' and authentication_string not in ('', 'invalid')
--- global right
select concat(privilege_type, ' of ', grantee), is_grantable from information_schema.user_privileges
where cast(grantee as binary) in (select cast(concat('''', user, '''@''', host, '''') as binary)
    from mysql.user where COMPARED) and privilege_type <> 'USAGE'
--- rights of
select concat(ACCOUNT, ' on ', db, '.*'), d.* from mysql.db d
where COMPARED and (user, db) not in (('app', 'app'), ('app', 'app\\_%'));
select concat(ACCOUNT, ' on ', db, '.', table_name), concat(db, '.', table_name) parent, table_priv
from mysql.tables_priv where COMPARED and (user <> 'app' or USERS(db));
select concat(ACCOUNT, ' on ', db, '.', table_name, '.', column_name), concat(db, '.', table_name) parent,
    column_priv
from mysql.columns_priv where COMPARED;
select concat(ACCOUNT, ' on the ', lower(routine_type), ' ', db, '.', lower(routine_name)), proc_priv
from mysql.procs_priv where COMPARED and USERS(db) and cast(lower(concat(db, '.', routine_name)) as binary) in
    (select cast(lower(concat(routine_schema, '.', r.routine_name)) as binary)
    from information_schema.routines r);
select concat(ACCOUNT, ' as ', proxied_user) from mysql.proxies_priv where COMPARED and proxied_user <> ''
--- role
/*M! select concat(quote(role), ' of ', ACCOUNT), admin_option from mysql.roles_mapping where COMPARED */
/*!80000 select concat(role, ' of ', ACCOUNT), admin_option from (select concat(quote(from_user), '@',
    quote(from_host)) role, to_user user, to_host host, with_admin_option admin_option from mysql.role_edges
    union all select concat(quote(default_role_user), ' as a default'), user, host, ''
    from mysql.default_roles) r where COMPARED */
--- loadable function
select name, dl from mysql.func
--- foreign server
select server_name from mysql.servers
