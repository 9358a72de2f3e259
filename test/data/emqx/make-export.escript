#!/usr/bin/env escript
%% Writes export.tar.gz with Erlang's own Mnesia and tar, in the tables and the layout of "emqx ctl data export".
main(_) ->
    ok = mnesia:start(),
    Hash = string:lowercase(binary:encode_hex(crypto:hash(sha256, <<"wonderland", "pepper">>))),
    Fields = [user_id, password_hash, salt, is_superuser],
    table(emqx_authn_mnesia, Fields, [
        {user_info, {'mqtt:global', <<"alice">>}, Hash, <<"pepper">>, true},
        {user_info, {'mqtt:global', <<"jürgen"/utf8>>}, Hash, <<"pepper">>, false},
        {user_info, {'stomp:global', <<"gateway">>}, Hash, <<"pepper">>, false}]),
    table(emqx_authn_mnesia_ns, Fields ++ [extra], [
        {emqx_authn_mnesia_ns, {<<"acme">>, 'mqtt:global', <<"bob">>}, Hash, <<"pepper">>, false, #{}}]),
    ok = file:write_file("export/cluster.hocon",
        "authentication = [\n  {\n    backend = mysql\n    mechanism = password_based\n"
        "    password_hash_algorithm {name = md5, salt_position = prefix}\n  },\n"
        "  {\n    backend = built_in_database\n    mechanism = password_based\n"
        "    password_hash_algorithm {name = sha256, salt_position = suffix}\n    user_id_type = username\n  }\n]\n"),
    ok = erl_tar:create("export.tar.gz", ["export"], [compressed]),
    ok = file:del_dir_r("export").

table(Name, Fields, Records) ->
    Options = [{type, ordered_set}, {record_name, element(1, hd(Records))}, {attributes, Fields}],
    {atomic, ok} = mnesia:create_table(Name, Options),
    [ok = mnesia:dirty_write(Name, Record) || Record <- Records],
    {ok, _, _} = mnesia:activate_checkpoint([{name, Name}, {min, [Name]}, {ram_overrides_dump, true}]),
    Path = "export/mnesia/" ++ atom_to_list(Name),
    ok = filelib:ensure_dir(Path),
    ok = mnesia:backup_checkpoint(Name, Path).
